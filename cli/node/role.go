package node

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/keys"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func promote(s *iostreams.Streams) *cli.Command {
	c := roleCommand(s, roleChange{
		name: "promote", usage: "promote nodes to managers, or a worker to the witness", to: modelv1.Role_ROLE_MANAGER,
		waitingFor: "node %s to become a manager",
		done:       "Node %s promoted to a manager in the swarm.",
		already:    "Node %s is already a manager.",
		inProgress: "Node %s is already being promoted.",
		requested:  "Node %s is being promoted.",
		past:       "promoted",
	})
	c.Flags = append(c.Flags, witnessFlags()...)
	c.Action = withWitness(s, c.Action)
	return c
}

func demote(s *iostreams.Streams) *cli.Command {
	c := roleCommand(s, roleChange{
		name: "demote", usage: "demote managers, or the witness, to workers", to: modelv1.Role_ROLE_WORKER,
		waitingFor: "manager %s to become a worker",
		done:       "Manager %s demoted in the swarm.",
		already:    "Node %s is already a worker.",
		inProgress: "Node %s is already being demoted.",
		requested:  "Manager %s is being demoted.",
		past:       "demoted",
	})
	c.Description = keys.CompromisedHelp
	c.Flags = append(c.Flags, keys.CompromisedFlags()...)
	c.Flags = append(c.Flags, &cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "with --compromised: make the changes, instead of only listing them"})
	c.Action = keys.WithCompromised(s, false, c.Action)
	return c
}

// A roleChange is a change of role, with its messages.
type roleChange struct {
	name, usage               string
	to                        modelv1.Role
	waitingFor, done, already string
	inProgress, requested     string // for --detach: the change was requested earlier, or now
	past                      string
}

func roleCommand(s *iostreams.Streams, r roleChange) *cli.Command {
	return &cli.Command{
		Name:      r.name,
		Usage:     r.usage,
		ArgsUsage: "NODE...",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait until the node has its new role"},
			conn.TimeoutFlag(conn.MembershipTimeout),
		},
		Before: needNodes,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			return conn.Each(ctx, c.Args().Slice(), func(ctx context.Context, ref string) error {
				return r.apply(ctx, api, ref, c.Bool("detach"))
			})
		}),
	}
}

// apply requests the role and waits until the node has it.
func (c roleChange) apply(ctx context.Context, api *conn.Conn, ref string, detach bool) error {
	s := api.Streams()
	api.Waiting(c.waitingFor, ref)
	self := c.answeringNode(ctx, api)
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateNode,
		&controlv1.UpdateNodeRequest{RequestId: conn.RequestID(), Ref: ref, Role: c.to.Enum(), Deadline: new(int64(clusterspec.WaitingDrainDeadline))})
	if err != nil {
		return c.explainNotManager(err, ref, !conn.OutcomeUnknown(err))
	}
	s.Warnings(resp.GetWarnings())
	switch {
	case resp.GetUnchanged() && c.hasRole(resp.GetNode()):
		return s.Println(c.already, ref)
	case detach && resp.GetUnchanged():
		return s.Println(c.inProgress, ref)
	case detach:
		return s.Println(c.requested, ref)
	}
	api.Background("ctl node ls")
	if err := c.wait(ctx, api, resp.GetNode(), ref, self); err != nil {
		return c.explainNotManager(err, ref, false)
	}
	return s.Println(c.done, ref)
}

// answeringNode returns the id of the node that answers. If that node itself is demoted, it cannot
// report on the swarm afterwards. The response to the change does not name it, because
// the leader may have answered. answeringNode returns "" if the id is unknown; the change then
// reports any error.
func (c roleChange) answeringNode(ctx context.Context, api *conn.Conn) string {
	p, err := conn.CurrentRemote(ctx, api)
	switch {
	case err != nil || c.to != modelv1.Role_ROLE_WORKER:
		return ""
	case p != nil:
		return formatter.ID(p.Host.Peer.Node.Bytes())
	}
	info, err := conn.CallLocal(ctx, api, localv1.LocalClient.Info, &localv1.InfoRequest{})
	if err != nil {
		return ""
	}
	return formatter.ID(info.GetNode())
}

// explainNotManager explains the result if the wait ended because the answering node is not a
// manager. That node may have been demoted during the wait.
func (c roleChange) explainNotManager(err error, ref string, untouched bool) error {
	at := rpc.RefusalOf(err).GetNotManager()
	if at == nil {
		return err
	}
	where := rpc.OnManager(at.GetAddresses())
	if untouched {
		return iostreams.WithHint(fmt.Errorf("node %s was not %s: %w", ref, c.past, err), fmt.Sprintf(`run "ctl node %s %s" %s`, c.name, ref, where))
	}
	return &iostreams.Error{Code: iostreams.ExitError, Hint: `run "ctl node ls" ` + where,
		Err: fmt.Errorf("cannot tell whether node %s was %s: this node is no longer a manager", ref, c.past)}
}

func (c roleChange) wait(ctx context.Context, api *conn.Conn, n *controlv1.NodeView, ref, self string) error {
	screen := progress.Screen{W: api.Streams().Err}
	screen.Width, _ = api.Streams().Terminal()
	id := formatter.ID(n.GetNode().GetId())
	for shown, warned := "", false; !c.reached(n); {
		if fault := n.GetNode().GetDescription().GetPromotionFault(); fault != "" && c.to == modelv1.Role_ROLE_MANAGER {
			api.Waiting(c.waitingFor+": %s", ref, fault)
			api.Background("ctl explain " + ref)
			if !warned {
				screen.Draw(nil)
				api.Streams().Warn(fmt.Sprintf("node %s has failed to become a manager and keeps trying: %s", ref, fault))
				shown, warned = "", true
			}
		}
		if line := c.progressLine(n, ref); line != shown && screen.Width > 0 {
			screen.Draw([]progress.Line{{Text: line}})
			shown = line
		}
		if err := api.Pause(ctx); err != nil {
			return err
		}
		resp, err := get(ctx, api, id)
		switch {
		case err == nil:
			n = resp.GetNode()
		case id == self && rpc.RefusalOf(err).GetNotManager() != nil:
			screen.Draw(nil)
			return nil
		case !conn.Retryable(err):
			return err
		}
	}
	screen.Draw(nil)
	return nil
}

// hasRole reports whether the node has the role and, for a manager, its vote. A requested
// role is not enough, because the change may still be in progress.
func (c roleChange) hasRole(n *controlv1.NodeView) bool {
	return n.GetNode().GetRole() == c.to && n.GetManager().GetVoter() == (c.to == modelv1.Role_ROLE_MANAGER)
}

// reached reports whether the node has the role and has given up the previous one.
func (c roleChange) reached(n *controlv1.NodeView) bool {
	if c.to == modelv1.Role_ROLE_WORKER {
		return c.hasRole(n) && n.GetManager() == nil
	}
	return c.hasRole(n) && n.GetManager().GetReachability() == controlv1.ManagerStatus_REACHABILITY_REACHABLE
}

// progressLine formats the progress of the node.
func (c roleChange) progressLine(n *controlv1.NodeView, ref string) string {
	at := "requested"
	switch m := n.GetManager(); {
	case formatter.NodeState(n.GetNode()) != "Ready":
		at = "the node is " + formatter.NodeState(n.GetNode())
	case m != nil && !m.GetVoter():
		at = "it is receiving the raft log"
	case m != nil && c.to == modelv1.Role_ROLE_MANAGER:
		at = "its manager is " + reachability(m)
	}
	return fmt.Sprintf("waiting for "+c.waitingFor+": %s", ref, at)
}
