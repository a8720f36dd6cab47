// Package explain implements "ctl explain", which shows why a service, task or node is not as it should be.
//
// It owns the output. The lines about the whole swarm are those of package cli/ui/summary. The managers find the reasons,
// except those for which they cannot answer: a locked manager, a lost quorum, and a host without a connection to them.
package explain

import (
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// Command returns "ctl explain".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "explain",
		Usage:     "show why a service, task or node is not as it should be",
		ArgsUsage: "[SERVICE|TASK|NODE|ADDRESS]",
		Description: "Without an argument, the command says in two lines how the whole swarm is, as the web UI (\"ctl ui\") does. " +
			"TASK is SERVICE.SLOT, such as web.1, or the id of a task. The likeliest cause comes first, with what led to it and the next command. " +
			"For a floating ADDRESS, the command shows the holder and the candidates. " +
			"Without a quorum, a manager answers from its last state. If a service and a node have the same name, use the id of the node.",
		Flags: []cli.Flag{formatter.FormatFlag(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)},
		Before: func(c *cli.Context) error {
			if n := c.NArg(); n > 1 {
				return iostreams.WithHint(iostreams.UsageError("explain: want at most one service, task or node, got %d arguments", n), `"ctl explain web"`)
			}
			return nil
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			if !c.Args().Present() {
				return explainSwarm(ctx, c, api)
			}
			return explainObject(ctx, c, api, c.Args().First())
		}),
	}
}

func explainObject(ctx context.Context, c *cli.Context, api *conn.Conn, ref string) error {
	resp, err := ask(ctx, api, ref)
	if err != nil {
		return err
	}
	if ahead := resp.GetLogTimeAhead(); ahead != 0 {
		resp.Findings = append(resp.Findings, logTime(ahead))
	}
	if format := c.String("format"); format != "" {
		return formatter.One(api.Streams().Out, format, newExplanation(resp))
	}
	return print(api.Streams(), resp)
}

// ask asks a manager. If the manager of this host is locked, or its daemon has a fault and reaches no manager, the
// answer is the reason for that. Without a quorum, the reason comes first, followed by the answer from the last state
// of the manager.
func ask(ctx context.Context, api *conn.Conn, ref string) (*controlv1.ExplainResponse, error) {
	remote, err := conn.CurrentRemote(ctx, api)
	if err != nil {
		return nil, err
	}
	var daemon *localv1.InfoResponse // nil for a remote manager
	if remote == nil {
		if daemon, err = conn.CallLocal(ctx, api, localv1.LocalClient.Info, &localv1.InfoRequest{}); err != nil {
			return nil, err
		}
	}
	if daemon.GetState() == localv1.State_STATE_LOCKED {
		return &controlv1.ExplainResponse{Object: "node " + daemon.GetHostname(), Findings: []*controlv1.Finding{lock(daemon)}}, nil
	}
	if daemon.GetOutOfContact() && daemon.GetState() == localv1.State_STATE_ERROR { // the other managers may be well
		return &controlv1.ExplainResponse{Object: "node " + daemon.GetHostname(), Findings: []*controlv1.Finding{fault(daemon)}}, nil
	}
	req, unreachable := &controlv1.ExplainRequest{Ref: ref}, daemon.GetUnreachableManagers()
	leftBehind := false
	if !daemon.GetOutOfContact() || len(unreachable) == 0 { // the call waits for a leader, so skip it if the cause is known
		resp, err := conn.Read(ctx, api, controlv1.ControlClient.Explain, req)
		refusal := rpc.RefusalOf(err)
		if refusal.GetNotManager() != nil && daemon.GetError() != "" {
			return &controlv1.ExplainResponse{Object: "node " + daemon.GetHostname(), Findings: []*controlv1.Finding{fault(daemon)}}, nil
		}
		if refusal.GetNoQuorum() == nil {
			return resp, err
		}
		unreachable, leftBehind = refusal.GetNoQuorum().GetUnreachable(), rpc.IsLeftBehind(err)
	}
	resp, err := conn.Read(rpc.Stale(ctx), api, controlv1.ControlClient.Explain, req)
	if err != nil {
		return nil, err
	}
	if leftBehind {
		resp.Findings = slices.Insert(resp.GetFindings(), 0, hungDisk())
		return resp, nil
	}
	last, _ := conn.Read(rpc.Stale(ctx), api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{}) // only for advice
	resp.Findings = slices.Insert(resp.GetFindings(), 0, quorum(unreachable, daemon, last))
	return resp, nil
}

// logTime explains that log time is ahead of the clock of the manager that answered, in nanoseconds.
func logTime(ahead int64) *controlv1.Finding {
	return &controlv1.Finding{
		Cause: "the swarm's log time is " + formatter.LogTime(ahead),
		Evidence: []string{
			"a leader's clock was ahead, or this manager's clock is behind: the command shows it on each manager",
			"log time never runs back: times of events and objects are too late, and delays last a ninth longer; schedules follow the clock",
			"if the clocks are right, the difference ends by itself after ten times its size",
		},
		Command: "timedatectl",
	}
}

// An explanation is the answer for --format. Fields are added but never removed.
type explanation struct {
	Object   string
	Findings []finding
	// Summary contains the two lines about the whole swarm.
	Summary []string `json:",omitempty"`
}

type finding struct {
	Cause    string
	Evidence []string
	Command  string
}

func newExplanation(resp *controlv1.ExplainResponse) explanation {
	e := explanation{Object: resp.GetObject(), Findings: []finding{}}
	for _, f := range resp.GetFindings() {
		e.Findings = append(e.Findings, finding{f.GetCause(), append([]string{}, f.GetEvidence()...), f.GetCommand()})
	}
	return e
}

func print(s *iostreams.Streams, resp *controlv1.ExplainResponse) error {
	if len(resp.GetFindings()) == 0 {
		return s.Println("%s: no fault found", resp.GetObject())
	}
	return printFindings(s, resp.GetFindings())
}

func printFindings(s *iostreams.Streams, findings []*controlv1.Finding) error {
	for _, f := range findings {
		lines := append([]string{f.GetCause()}, f.GetEvidence()...)
		if err := s.Println("%s\n  next: %s", strings.Join(lines, "\n  "), f.GetCommand()); err != nil {
			return err
		}
	}
	return nil
}
