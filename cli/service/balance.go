package service

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/convergence"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func balance(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "balance",
		Usage:     "move tasks to nodes that have fewer",
		ArgsUsage: "[SERVICE...]",
		Description: "After a host returns, its former tasks stay where they are. This command restarts the fewest tasks after which none would have a better place on another node. " +
			"Each service replaces its tasks as in a rolling update, with its own parallelism, delay and order. If a new task fails, the next one starts on the old node, and the other tasks of its service stay. " +
			"Without arguments, the command balances all services. Global services, jobs and tasks with data in a volume of their node stay. Exclusive services and services with a writable bind mount move only if you name them.",
		Flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "dry-run", Usage: "show the moves and change nothing"},
			&cli.Uint64Flag{Name: "max", Usage: "move at most `NUMBER` tasks (0: no limit)"},
		}, converge.Flags()...),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			api.Waiting("the swarm to plan the moves")
			resp, err := conn.ChangeInTime(ctx, api, controlv1.ControlClient.BalanceServices,
				&controlv1.BalanceServicesRequest{RequestId: conn.RequestID(), Services: c.Args().Slice(), DryRun: c.Bool("dry-run"), MaxMoves: c.Uint64("max")})
			if err != nil {
				return err
			}
			if err := printBalance(s, resp, c.Bool("dry-run")); err != nil || c.Bool("dry-run") || c.Bool("detach") {
				return err
			}
			return awaitMoves(ctx, c, api, resp)
		}),
	}
}

// awaitMoves waits for the services with moves.
func awaitMoves(ctx context.Context, c *cli.Context, api *conn.Conn, resp *controlv1.BalanceServicesResponse) error {
	var services []progress.Member
	for _, m := range resp.GetMoves() { // by service
		if x := string(m.GetService()); len(services) == 0 || services[len(services)-1].ID != x {
			services = append(services, progress.Member{ID: x, Name: m.GetServiceName(), Goal: convergence.Goal{Update: true, Moves: true, Version: resp.GetVersion()}})
		}
	}
	switch len(services) {
	case 0:
		return nil
	case 1:
		return converge.Wait(ctx, c, api, formatter.ID(resp.GetMoves()[0].GetService()), services[0].Name, services[0].Goal)
	}
	return converge.WaitAll(ctx, c, api, formatter.Count(uint64(len(services)), "service"), "ctl service ls", services)
}

var moveTable = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Service", Header: "SERVICE"}, {Field: "Task", Header: "TASK"}, {Field: "From", Header: "FROM"}, {Field: "To", Header: "TO"}, {Field: "Why", Header: "WHY"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Service}}", MinWidth: 10}, {Text: "{{.Task}}", MinWidth: 10}, {Text: "{{.From}}"}, {Text: "{{.To}}"}, {Text: "{{.Why}}", MinWidth: 20},
	},
}

// printBalance prints the moves as a table, and a summary.
func printBalance(s *iostreams.Streams, resp *controlv1.BalanceServicesResponse, dryRun bool) error {
	var rows []formatter.Row
	for _, m := range resp.GetMoves() {
		rows = append(rows, formatter.Row{
			"Service": m.GetServiceName(), "Task": fmt.Sprintf("%s.%d", m.GetServiceName(), m.GetSlot()),
			"From": m.GetFromName(), "To": m.GetToName(), "Why": whyMoved(m),
		})
	}
	if len(rows) > 0 {
		if err := moveTable.Print(s.Out, formatter.Options{Width: s.Width()}, rows); err != nil {
			return err
		}
	}
	printSkipped(s, resp.GetSkipped())
	switch count := formatter.Count(resp.GetTasks(), "task"); {
	case len(rows) == 0 && len(resp.GetSkipped()) > 0:
		s.Info("no other task has a better place on another node")
	case len(rows) == 0:
		s.Info("no task has a better place on another node")
	case dryRun:
		s.Info("%d of %s would restart%s", len(rows), count, howMoved(resp))
	default:
		s.Info("%d of %s restart", len(rows), count)
	}
	if n := resp.GetRemaining(); n > 0 {
		s.Info("%s left: repeat the command when these have ended", formatter.Count(n, "move"))
	}
	return nil
}

// howMoved describes how the services replace the tasks: ", one at a time per service (start-first: web)". It leaves out
// what follows from a single move.
func howMoved(resp *controlv1.BalanceServicesResponse) string {
	var startFirst, several, notes []string
	for _, v := range resp.GetServices() {
		if v.GetStartFirst() {
			startFirst = append(startFirst, v.GetName())
		}
		if v.GetAtOnce() > 1 {
			several = append(several, fmt.Sprintf("%s %d", v.GetName(), v.GetAtOnce()))
		}
	}
	if len(startFirst) > 0 {
		notes = append(notes, "start-first: "+listNames(startFirst))
	}
	if len(several) > 0 {
		notes = append(notes, "at the same time: "+listNames(several))
	}
	text := ""
	if len(resp.GetServices()) > 0 && len(resp.GetMoves()) > 1 && len(several) < len(resp.GetServices()) {
		text = ", one at a time per service"
	}
	if len(notes) > 0 {
		text += " (" + strings.Join(notes, "; ") + ")"
	}
	return text
}

// whyMoved compares the nodes of a move: "dev01 runs 2, dev03 none".
func whyMoved(m *controlv1.TaskMoveView) string {
	there := "none"
	if n := m.GetToTasks(); n > 0 {
		there = fmt.Sprint(n)
	}
	text := fmt.Sprintf("%s runs %d, %s %s", m.GetFromName(), m.GetFromTasks(), m.GetToName(), there)
	if m.GetByNode() {
		text += ", of all services"
	}
	return text
}

// maxListedNames limits the services in a list.
const maxListedNames = 8

// listNames joins the names of services.
func listNames(names []string) string {
	if more := len(names) - maxListedNames; more > 0 {
		names = append(slices.Clone(names[:maxListedNames]), fmt.Sprintf("%d more", more))
	}
	return strings.Join(names, ", ")
}

// printSkipped prints one line for each reason: "not moved: db, cache (its update is paused)".
func printSkipped(s *iostreams.Streams, skipped []*controlv1.SkippedService) {
	names, reasons := make(map[string][]string), []string{}
	for _, v := range skipped {
		if !slices.Contains(reasons, v.GetReason()) {
			reasons = append(reasons, v.GetReason())
		}
		names[v.GetReason()] = append(names[v.GetReason()], v.GetName())
	}
	for _, reason := range reasons {
		s.Info("not moved: %s (%s)", listNames(names[reason]), reason)
	}
}
