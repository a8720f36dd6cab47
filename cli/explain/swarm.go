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
	"github.com/skep-project/skep/internal/phrase/hostfault"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// explainSwarm prints the first two lines of the web page. A full or hung disk of the answering manager comes before them.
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
	if err := printSwarm(api.Streams(), c.String("format"), swarm, diskFaults(ctx, api, swarm)); err != nil || !unanswered {
		return err
	}
	return iostreams.Status(iostreams.ExitUnreachable)
}

// diskFaults asks the manager about its own disk, because a leader without space cannot store that fact. After other errors, the swarm
// is shown without it.
func diskFaults(ctx context.Context, api *conn.Conn, swarm *state.Swarm) []*controlv1.Finding {
	if swarm.InTeams || summary.Swarm(swarm).Level == summary.Alert { // the answer would be refused, or wait for a lost node
		return nil
	}
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.Explain, &controlv1.ExplainRequest{Ref: "self"})
	if rpc.IsLeftBehind(err) {
		return []*controlv1.Finding{hungDisk()}
	}
	return slices.DeleteFunc(resp.GetFindings(), func(f *controlv1.Finding) bool { return !hostfault.IsFullDisk(f.GetCause()) })
}

func printSwarm(s *iostreams.Streams, format string, swarm *state.Swarm, disk []*controlv1.Finding) error {
	lines := summary.Swarm(swarm)
	if format == "" {
		if err := printFindings(s, disk); err != nil {
			return err
		}
		return s.Println("%s\n%s", lines.First, lines.Second)
	}
	resp := &controlv1.ExplainResponse{Object: "swarm", Findings: disk}
	for _, n := range swarm.Nodes {
		faults := n.FaultsWhilePresent()
		if n.Missed() {
			faults = n.Faults
		}
		for _, f := range faults {
			resp.Findings = append(resp.Findings, &controlv1.Finding{Cause: f.Sentence(), Evidence: f.Notes(), Command: f.Command})
		}
	}
	for _, refused := range swarm.RefusedPorts {
		resp.Findings = append(resp.Findings, refused.Findings...)
	}
	for _, s := range swarm.Troubled() {
		resp.Findings = append(resp.Findings, s.Findings...)
	}
	for _, d := range summary.NotableDeployments(swarm) {
		resp.Findings = append(resp.Findings, summary.DeploymentFinding(swarm, d))
	}
	e := newExplanation(resp)
	e.Summary = []string{lines.First, lines.Second}
	return formatter.One(s.Out, format, e)
}
