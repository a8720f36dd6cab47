package explain

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// explainSwarm prints the first two lines of the web page.
func explainSwarm(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	client := conn.NewClient(c, api.Streams())
	defer client.Close()
	swarm, err := state.Read(ctx, client.Managers)
	if err != nil {
		return err
	}
	unanswered := swarm.Contact == state.NoAnswer
	if unanswered && slices.ContainsFunc(swarm.Failures, func(f state.Failure) bool { return rpc.RefusalOf(f.Err) != nil }) {
		return explainObject(ctx, c, api, "self") // a daemon has answered: it is locked or no manager, or it refuses the user
	}
	if err := printSwarm(api.Streams(), c.String("format"), swarm); err != nil || !unanswered {
		return err
	}
	return iostreams.Status(iostreams.ExitUnreachable)
}

func printSwarm(s *iostreams.Streams, format string, swarm *state.Swarm) error {
	lines := summary.Swarm(swarm)
	if format == "" {
		return s.Println("%s\n%s", lines.First, lines.Second)
	}
	resp := &controlv1.ExplainResponse{Object: "swarm"}
	for _, s := range swarm.Troubled() {
		resp.Findings = append(resp.Findings, s.Findings...)
	}
	e := newExplanation(resp)
	e.Summary = []string{lines.First, lines.Second}
	return formatter.One(s.Out, format, e)
}
