package machine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/natural"
	shellword "github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type node = controlv1.NodeView

const listHint = `"ctl machine ls" lists them`

// needNodes refuses a command line without a node.
var needNodes = objects.Required("node", listHint)

func idOf(n *node) string              { return formatter.ID(n.GetNode().GetId()) }
func hostnameOf(n *node) string        { return n.GetNode().GetDescription().GetHostname() }
func versionOf(n *node) string         { return n.GetNode().GetDescription().GetVersion() }
func labelOf(n *node, k string) string { return n.GetNode().GetSpec().GetLabels()[k] }
func sameNode(a, b *node) bool         { return bytes.Equal(a.GetNode().GetId(), b.GetNode().GetId()) }

// nameOf returns a name that is safe in a command to copy. A node chooses its hostname itself.
func nameOf(n *node) string { return shellword.NodeRef(hostnameOf(n), idOf(n)) }

func ready(n *node) bool {
	return n.GetNode().GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY
}

// inRaft reports whether a node is a manager or the witness.
func inRaft(n *node) bool { return n.GetManager() != nil }

func reachable(n *node) bool {
	return n.GetManager().GetReachability() == controlv1.ManagerStatus_REACHABILITY_REACHABLE
}

func roleOf(n *node) string {
	switch {
	case n.GetManager().GetWitness():
		return "witness"
	case n.GetNode().GetRole() == modelv1.Role_ROLE_MANAGER:
		return "manager"
	}
	return "worker"
}

func (j *job) getNode(ctx context.Context, ref string) (*node, error) {
	resp, err := j.api.GetNode(ctx, &controlv1.GetNodeRequest{Ref: ref})
	return resp.GetNode(), err
}

// listNodes returns the nodes that the swarm has accepted, by name.
func (j *job) listNodes(ctx context.Context) ([]*node, error) {
	return j.filterNodes(ctx, &controlv1.Filter{Memberships: []modelv1.Membership{modelv1.Membership_MEMBERSHIP_ACCEPTED}})
}

// filterNodes returns the nodes that pass a filter, by name. nil also lets those pass that wait for approval.
func (j *job) filterNodes(ctx context.Context, filter *controlv1.Filter) (nodes []*node, err error) {
	_, err = conn.Pages(func(page *controlv1.Page) (*controlv1.ListNodesResponse, error) {
		return j.api.ListNodes(ctx, &controlv1.ListNodesRequest{Filter: filter, Page: page})
	}, func(a *controlv1.ListNodesResponse) { nodes = append(nodes, a.GetNodes()...) })
	slices.SortStableFunc(nodes, func(a, b *node) int { return natural.Compare(hostnameOf(a), hostnameOf(b)) })
	return nodes, err
}

// isLocal reports whether this command runs on the host of a node, and calls its daemon.
func (j *job) isLocal(n *node) bool { return j.local && n.GetSelf() }

// hostOf returns the host of one of the nodes. A job that only prints needs no address.
func (j *job) hostOf(ctx context.Context, n *node, nodes []*node) (h *host, err error) {
	h = &host{name: nameOf(n), node: n}
	if namesake(n, nodes) != nil {
		h.name = idOf(n)
	}
	if !j.isLocal(n) && !j.print {
		h.address, err = j.addressOf(ctx, n)
	}
	return h, err
}

// addressOf reads the labels of a node. It uses the alias only if this operator's ssh resolves it to the same host.
func (j *job) addressOf(ctx context.Context, n *node) (address, error) {
	text := labelOf(n, addressLabel)
	if text == "" {
		return address{}, iostreams.WithHint(fmt.Errorf("node %s has no address for ssh", nameOf(n)), `"ctl machine add USER@HOST" stores it, and does not change a host that is in the swarm`)
	}
	a, err := parseAddress(text)
	if err != nil {
		return address{}, iostreams.WithHint(fmt.Errorf("node %s: label %s: %w", nameOf(n), addressLabel, err),
			fmt.Sprintf("ctl node update --label-add %s=USER@HOST:22 %s", addressLabel, nameOf(n)))
	}
	if alias := (address{a.user, labelOf(n, aliasLabel), a.port}); isPlainName(alias.host) {
		if resolved, err := j.ssh.resolve(ctx, alias); err == nil && resolved.host == a.host {
			return alias, nil
		}
	}
	return a, nil
}

// inspectNode reads the facts of a host, and returns an error unless it is the host of its node. An address can pass to another
// host. Without a daemon that names its node, the hostname has to do.
func (h *host) inspectNode(ctx context.Context) error {
	if err := h.inspect(ctx); err != nil {
		return err
	}
	has := h.facts.daemon.Swarm.NodeID
	switch {
	case has == idOf(h.node):
		return nil
	case h.address == (address{}):
		return errors.New(`the daemon of this node is not the one that "ctl install" or the package starts`)
	case has == "" && cmp.Or(h.facts.daemon.Name, h.facts.name) == hostnameOf(h.node):
		return nil
	}
	return iostreams.WithHint(fmt.Errorf("%s is the host %q, which does not have this node", h.address, h.facts.name),
		fmt.Sprintf("ctl node update --label-add %s=USER@HOST:22 %s", addressLabel, h.name))
}

// inspectNodes runs inspectNode and then check for all hosts.
func (j *job) inspectNodes(ctx context.Context, hosts []*host, check func(*host) error) error {
	return errors.Join(j.each(ctx, hosts, func(h *host) error {
		return j.run(ctx, h, step{name: "inspect", do: func(ctx context.Context) error {
			if err := h.inspectNode(ctx); err != nil {
				return err
			}
			return check(h)
		}})
	})...)
}

// demote makes a node a worker, and waits until the raft group has removed it.
func (j *job) demote(ctx context.Context, h *host, id string) error {
	req := &controlv1.UpdateNodeRequest{RequestId: conn.RequestID(), Ref: id, Role: modelv1.Role_ROLE_WORKER.Enum(), Deadline: new(int64(j.deadline))}
	if _, err := j.api.UpdateNode(ctx, req); err != nil {
		return err
	}
	return j.await(ctx, h, func() (string, error) {
		n, err := j.getNode(ctx, id)
		if err != nil || !inRaft(n) && n.GetNode().GetRole() == modelv1.Role_ROLE_WORKER {
			return "", err
		}
		return "the node is still a " + roleOf(n), nil
	})
}

// removeNode removes a node whose host has left the swarm.
func (j *job) removeNode(ctx context.Context, id string) error {
	_, err := j.api.RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: conn.RequestID(), Ref: id, Force: true})
	if errdefs.IsNotFound(err) {
		return nil
	}
	return err
}
