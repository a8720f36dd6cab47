package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// witnessFlags are the flags of "ctl node promote" for the witness.
func witnessFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "witness", Usage: "make a worker the witness: it stores the encrypted log, cannot read it, and votes beside an even number of managers"},
		&cli.BoolFlag{Name: "replace", Usage: "with --witness: replace the present witness"},
	}
}

// withWitness returns an action that handles --witness, and calls next without it.
func withWitness(s *iostreams.Streams, next cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		switch {
		case !c.Bool("witness") && c.Bool("replace"):
			return iostreams.UsageError("--replace needs --witness")
		case !c.Bool("witness"):
			return next(c)
		case c.NArg() > 1:
			return iostreams.UsageError("a swarm has one witness: name one node")
		}
		return conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			return promoteWitness(ctx, api, c.Args().First(), c.Bool("replace"), c.Bool("detach"))
		})(c)
	}
}

// promoteWitness makes a worker the witness and waits until it votes, or follows the log if it is
// not to vote.
func promoteWitness(ctx context.Context, api *conn.Conn, ref string, replace, detach bool) error {
	s := api.Streams()
	api.Waiting("node %s to become the witness", ref)
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateNode,
		&controlv1.UpdateNodeRequest{RequestId: conn.RequestID(), Ref: ref, Witness: new(true), ReplaceWitness: replace})
	if err != nil {
		return err
	}
	s.Warnings(resp.GetWarnings())
	if detach {
		return s.Println("Node %s is becoming the witness.", ref)
	}
	api.Background("ctl node ls")
	screen := progress.Screen{W: s.Err}
	screen.Width, _ = s.Terminal()
	defer screen.Draw(nil)
	for {
		nodes, _, err := conn.ListNodes(ctx, api, nil)
		if err != nil && !conn.Retryable(err) {
			return err
		}
		g := newGroup(nodes, resp.GetNode().GetNode().GetId())
		if err == nil && g.ready() {
			screen.Draw(nil)
			return s.Println("%s", g.result(ref))
		}
		if screen.Width > 0 {
			screen.Draw([]progress.Line{{Text: fmt.Sprintf("waiting for node %s to become the witness: %s", ref, g.progress())}})
		}
		if err := api.Pause(ctx); err != nil {
			return err
		}
	}
}

// group is the raft group, with one node that is to be the witness.
type group struct {
	managers, voters int
	witness          *controlv1.ManagerStatus // nil before the node is a member
}

func newGroup(nodes []*controlv1.NodeView, witness []byte) group {
	var g group
	for _, n := range nodes {
		m := n.GetManager()
		if m.GetVoter() {
			g.voters++
		}
		switch {
		case m.GetVoter() && !m.GetWitness():
			g.managers++
		case m.GetWitness() && slices.Equal(n.GetNode().GetId(), witness):
			g.witness = m
		}
	}
	return g
}

// votes reports whether the witness has a vote in the end.
func (g group) votes() bool { return g.managers >= 2 && g.managers%2 == 0 }

func (g group) ready() bool {
	return g.witness.GetReachability() == controlv1.ManagerStatus_REACHABILITY_REACHABLE && g.witness.GetVoter() == g.votes()
}

func (g group) progress() string {
	if g.witness == nil {
		return `it has not joined yet; "ctl info" on the node shows why`
	}
	return "it is receiving the raft log"
}

func (g group) result(ref string) string {
	const stores = "It stores the encrypted log and cannot read it."
	if g.votes() {
		return fmt.Sprintf("Node %s votes. %s The swarm now tolerates the loss of %d of %d voters.", ref, stores, (g.voters-1)/2, g.voters)
	}
	return fmt.Sprintf("Node %s is the witness. %s It votes when the number of managers is even.", ref, stores)
}
