package keys

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// findRecovery handles a command without --force, which changes nothing. It returns the view with the recovery in progress, if that
// recovery does all that the command asks for. Otherwise the error describes the effects of the command.
func (cc *compromisedCommand) findRecovery(ctx context.Context, api *conn.Conn, cluster *controlv1.GetClusterResponse) (*controlv1.RootView, error) {
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetRoot, &controlv1.GetRootRequest{})
	if err != nil {
		return nil, err
	}
	v := resp.GetRoot()
	running, coversAll := v.GetCondemnation().GetNodes(), cc.policyFlags() == ""
	cc.mentionLastRecovery(api, v)
	var named []*modelv1.Node
	for _, ref := range cc.refs {
		found, err := conn.Read(ctx, api, controlv1.ControlClient.GetNode, &controlv1.GetNodeRequest{Ref: ref})
		if errdefs.IsNotFound(err) && isListed(running, ref) {
			continue
		} else if err != nil {
			return nil, err
		}
		n := found.GetNode().GetNode()
		named, coversAll = append(named, n), coversAll && slices.ContainsFunc(running, func(entry *modelv1.Condemned) bool {
			return bytes.Equal(entry.GetNode(), n.GetId()) && (entry.GetRemove() || !cc.ask.GetRemove()) // another node can have the same name
		})
	}
	if !coversAll {
		return nil, cc.preview(ctx, api, cluster, named)
	}
	return v, nil
}

// mentionLastRecovery says that a recovery from one of the nodes has ended, so that nobody starts a second one by mistake. It claims
// nothing about the present, because the node or a node with its name can have been a manager since.
func (cc *compromisedCommand) mentionLastRecovery(api *conn.Conn, v *controlv1.RootView) {
	if v.GetCondemnation() != nil || !slices.ContainsFunc(cc.refs, func(ref string) bool { return isListed(v.GetCondemned().GetNodes(), ref) }) {
		return
	}
	l, lost := newCompromisedLine(v), ""
	if l.Behind > 0 {
		lost = "; at that time, these nodes or users lost access: " + caLine{Stragglers: l.Stragglers, Behind: l.Behind}.names()
	}
	api.Streams().Info("a recovery from %s ended at %s%s", l.nodeNames(), time.Unix(0, v.GetCondemned().GetEndedAt()).UTC().Format(time.RFC3339), lost)
}

// isListed reports whether ref names one of the compromised nodes.
func isListed(nodes []*modelv1.Condemned, ref string) bool {
	return slices.ContainsFunc(nodes, func(n *modelv1.Condemned) bool {
		return ref == n.GetName() || len(ref) >= id.ShortDigits && strings.HasPrefix(formatter.ID(n.GetNode()), ref)
	})
}

// preview returns the error that describes the effects of the command on the named nodes.
func (cc *compromisedCommand) preview(ctx context.Context, api *conn.Conn, cluster *controlv1.GetClusterResponse, named []*modelv1.Node) error {
	nodes, _, err := conn.ListNodes(ctx, api, nil)
	if err != nil {
		return err
	}
	effects := cc.effects(cluster, slices.DeleteFunc(nodes, func(v *controlv1.NodeView) bool {
		return slices.ContainsFunc(named, func(n *modelv1.Node) bool { return bytes.Equal(n.GetId(), v.GetNode().GetId()) })
	}))
	if who, _ := api.Context(); who != nil && who.Login != nil {
		effects += "; all logins would end, also yours, and only root on a manager or an admin with a context file could see their new address"
	}
	return iostreams.WithHint(errors.New(effects), "to confirm, run: "+cc.command+" --force "+cc.policyFlags()+strings.Join(cc.refs, " "))
}

// policyFlags returns the flags for the deadline and the policy that the command has, each followed by a space.
func (cc *compromisedCommand) policyFlags() (flags string) {
	if d := time.Duration(cc.ask.GetDeadline()); d != 0 {
		flags = "--deadline " + d.String() + " "
	}
	if cc.ask.GetOnStraggler() == modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT {
		flags += "--on-straggler wait "
	}
	return flags
}

// effects describes the effects of the command. others are the nodes that it does not name.
func (cc *compromisedCommand) effects(c *controlv1.GetClusterResponse, others []*controlv1.NodeView) string {
	what := "made a worker"
	if cc.ask.GetRemove() {
		what = "removed from the swarm"
	}
	keys := "the data key and the root would be replaced"
	if c.GetCluster().GetSpec().GetAutolock() {
		keys = "the data key, the unlock key and the root would be replaced"
	}
	b := &strings.Builder{}
	tokens := "the default join tokens"
	if n := c.GetActiveTokens(); n > 0 {
		tokens += " and " + formatter.Count(uint64(n), "other token")
	}
	if root := c.GetCluster().GetRoot(); keepsRoot(root) && (root.GetRotation() == nil || len(root.GetRotation().GetFrom().GetExternal()) > 0) {
		keys = "the data key"
		if c.GetCluster().GetSpec().GetAutolock() {
			keys += " and the unlock key"
		}
		return fmt.Sprintf("nothing was changed. %s would be %s; %s would be revoked; %s would be replaced; "+
			"users with a certificate of an earlier root would lose access at once, except you; the root and the authentication key of the external CA would not be replaced, and a manager can get any certificate until you change that key",
			strings.Join(cc.refs, ", "), what, tokens, keys)
	}
	fmt.Fprintf(b, "nothing was changed. %s would be %s; %s would be revoked, without new ones until the root is replaced; %s; ",
		strings.Join(cc.refs, ", "), what, tokens, keys)
	deadline := "10m0s"
	if d := time.Duration(cc.ask.GetDeadline()); d != 0 {
		deadline = d.String()
	}
	if cc.ask.GetOnStraggler() == modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT {
		fmt.Fprintf(b, "the previous root would stay trusted until every node and user has renewed its certificate, with a deadline of %s", deadline)
	} else {
		fmt.Fprintf(b, "nodes and users that do not renew their certificates within %s after that would lose access", deadline)
	}
	var down []string
	for _, n := range others {
		if n.GetNode().GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY {
			down = append(down, n.GetNode().GetDescription().GetHostname())
		}
	}
	if len(down) > 0 {
		fmt.Fprintf(b, "; currently not connected: %s", strings.Join(down[:min(maxShown, len(down))], ", "))
	}
	return b.String()
}
