package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var historyTable = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Number", Header: "NUMBER"}, {Field: "Started", Header: "STARTED"}, {Field: "User", Header: "USER"}, {Field: "State", Header: "STATE"},
		{Field: "Changes", Header: "CHANGES"}, {Field: "Message", Header: "MESSAGE"}, {Field: "Reason", Header: "REASON"}, {Field: "RollbackTo", Header: "ROLLBACK TO"},
		{Field: "StartedAt", Header: "STARTED AT"}, {Field: "EndedAt", Header: "ENDED AT"}, {Field: "Images", Header: "IMAGES"}, {Field: "Configs", Header: "CONFIGS"},
		{Field: "Settings", Header: "SETTINGS"},
	},
	Default: []formatter.Cell{{Text: "{{.Number}}"}, {Text: "{{.Started}}"}, {Text: "{{.User}}"}, {Text: "{{.State}}"}, {Text: "{{.Changes}}"}, {Text: "{{.Message}}"}},
	Quiet:   "Number",
}

// maxListedChanges limits the objects in the column CHANGES.
const maxListedChanges = 4

// stackAndNumber refuses a command line that is not STACK [NUMBER].
func stackAndNumber(c *cli.Context) error {
	if err := requireStack(c); err != nil {
		return err
	}
	if c.Args().Len() > 2 || c.Args().Len() == 2 && numberOf(c) == 0 {
		return iostreams.WithHint(iostreams.UsageError("%s: want a stack, and at most the number of one deployment", iostreams.CommandPath(c.Command.HelpName)), objects.Usage(c))
	}
	return nil
}

// numberOf returns the argument NUMBER, or 0.
func numberOf(c *cli.Context) uint64 {
	if n, err := strconv.ParseUint(c.Args().Get(1), 10, 64); err == nil {
		return n
	}
	return 0
}

func readHistory(ctx context.Context, api *conn.Conn, stack string, number uint64) ([]*controlv1.DeploymentView, error) {
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetStackHistory, &controlv1.GetStackHistoryRequest{Stack: stack, Number: number})
	return resp.GetDeployments(), explainOldManager(err)
}

func history(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "history",
		Usage:       "list the last deployments of a stack, or show what one of them has changed",
		ArgsUsage:   "STACK [NUMBER]",
		Description: "The swarm keeps ten deployments of each stack. Changes by other commands, such as ctl service update, are not in the history.",
		Flags:       append(formatter.ListFlags(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Before:      stackAndNumber,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			stack := c.Args().First()
			found, err := readHistory(ctx, api, stack, numberOf(c))
			if err != nil {
				return err
			}
			if len(found) == 0 {
				if services, err := listServices(ctx, api, inStack(stack)); err != nil || len(services) == 0 {
					return cmp.Or(err, iostreams.WithHint(rpc.Errorf(errdefs.ErrNotFound, "nothing found in stack: %s", stack), listHint))
				}
				s.Info("stack %s has no history; the next ctl stack deploy begins it", stack)
			}
			if numberOf(c) != 0 && !c.IsSet("format") && !c.Bool("quiet") {
				return printDeployment(s, found[0])
			}
			var rows []formatter.Row
			for _, d := range slices.Backward(found) {
				rows = append(rows, historyRow(d, !c.IsSet("format")))
			}
			return historyTable.Print(s.Out, formatter.OptionsFrom(s, c), rows)
		}),
	}
}

func historyRow(d *controlv1.DeploymentView, isShort bool) formatter.Row {
	changes, images, configs, message := formatter.DeploymentChanges(d), map[string]string{}, map[string]uint64{}, d.GetMessage()
	if isShort && len(changes) > maxListedChanges {
		changes = append(changes[:maxListedChanges-1], fmt.Sprintf("and %d more", len(changes)-maxListedChanges+1))
	}
	if isShort && d.GetRollbackTo() != 0 {
		message = strings.TrimSuffix(fmt.Sprintf("rollback to %d: %s", d.GetRollbackTo(), message), ": ")
	}
	settings := map[string][]string{} // the managers send them only for a single deployment
	for _, step := range d.GetSteps() {
		status := step.GetStatus()
		if !formatter.IsApplied(status) {
			continue
		}
		if step.GetImage() != "" {
			images[step.GetName()] = step.GetImage()
		} else if step.GetKind() == "config" && status.GetNumber() != 0 {
			configs[step.GetName()] = status.GetNumber()
		}
		if lines := formatter.SettingChanges(status); len(lines) > 0 {
			settings[step.GetKind()+" "+step.GetName()] = lines
		}
	}
	return formatter.Row{
		"Number": d.GetNumber(), "Started": formatter.Ago(d.GetStartedAt(), time.Now().UnixNano()), "User": d.GetUser(), "State": formatter.DeploymentState(d),
		"Changes": strings.Join(changes, " "), "Message": message, "Reason": d.GetReason(), "RollbackTo": d.GetRollbackTo(),
		"StartedAt": timeText(d.GetStartedAt()), "EndedAt": timeText(d.GetEndedAt()), "Images": images, "Configs": configs, "Settings": settings,
	}
}

func timeText(at int64) string {
	if at == 0 {
		return ""
	}
	return time.Unix(0, at).UTC().Format(time.RFC3339)
}

// printDeployment prints a deployment with the changes of each step, and then what the stack has had after it.
func printDeployment(s *iostreams.Streams, d *controlv1.DeploymentView) error {
	var lines, versions []string
	field := func(name, value string) {
		if value != "" {
			lines = append(lines, fmt.Sprintf("%-12s%s", name+":", rpc.OneLine(value, maxErrorBytes)))
		}
	}
	field("Deployment", fmt.Sprintf("%d of stack %s", d.GetNumber(), d.GetStack()))
	if d.GetRollbackTo() != 0 {
		field("Rollback", fmt.Sprintf("to deployment %d", d.GetRollbackTo()))
	}
	field("User", d.GetUser())
	field("Message", d.GetMessage())
	field("Started", timeText(d.GetStartedAt()))
	field("Ended", timeText(d.GetEndedAt()))
	field("State", formatter.DeploymentState(d))
	field("Reason", d.GetReason())
	lines = append(lines, "")
	for _, step := range d.GetSteps() {
		status := step.GetStatus()
		var notes []string
		if status.GetState() <= modelv1.StepState_STEP_STATE_WAITING && d.GetEndedAt() != 0 {
			notes = append(notes, "not started")
		} else if status.GetState() != modelv1.StepState_STEP_STATE_DONE {
			notes = append(notes, strings.TrimSuffix(formatter.StepState(status)+": "+status.GetMessage(), ": "))
		}
		lines = append(lines, formatter.StepChanges(step, notes)...)
		switch {
		case !formatter.IsApplied(status):
		case step.GetImage() != "":
			versions = append(versions, fmt.Sprintf("service %s: %s", step.GetName(), step.GetImage()))
		case step.GetKind() == "config" && status.GetNumber() != 0:
			versions = append(versions, fmt.Sprintf("config %s: version %d", step.GetName(), status.GetNumber()))
		}
	}
	if lines[len(lines)-1] == "" {
		lines = append(lines, "no changes")
	}
	return s.Println("%s", strings.TrimSpace(strings.Join(slices.Concat(lines, []string{""}, versions), "\n")))
}

func rollback(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "rollback",
		Usage:     "return a stack to an earlier deployment",
		ArgsUsage: "STACK [NUMBER]",
		Description: "Without a number, the stack returns to the last successful deployment with other settings. The services get the settings, images and configs " +
			"of that deployment. A rollback does not run a job, does not change a secret, does not open a port to more clients, and does not remove a service.",
		Flags: append(runFlags(), authFlag(),
			&cli.BoolFlag{Name: sharedFlag, Usage: "restore configs that services outside the stack use, and update these services too"}),
		Before: stackAndNumber,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) (err error) {
			req := &controlv1.RollBackStackRequest{RequestId: conn.RequestID(), Stack: c.Args().First(), Number: numberOf(c), Message: c.String("message"), UpdateShared: c.Bool(sharedFlag)}
			if req.RegistryAuths, err = credentialsOfHistory(ctx, c, api); err != nil {
				return err
			}
			api.Waiting("the leader to plan the rollback of stack %s", req.GetStack())
			resp, err := conn.Change(ctx, api, controlv1.ControlClient.RollBackStack, req)
			if err := (source{Stack: &stackspec.Stack{}}).report(s, resp.GetPlan(), err); err != nil {
				return err
			}
			d := resp.GetPlan().GetDeployment()
			s.Info("stack %s returns to deployment %d", d.GetStack(), d.GetRollbackTo())
			return follow(ctx, c, api, d)
		}),
	}
}

// credentialsOfHistory is credentials for the images to which a stack can return.
func credentialsOfHistory(ctx context.Context, c *cli.Context, api *conn.Conn) ([]*modelv1.RegistryAuth, error) {
	if !c.Bool("with-registry-auth") {
		return nil, nil
	}
	found, err := readHistory(ctx, api, c.Args().First(), numberOf(c))
	if err != nil {
		return nil, err
	}
	var images []string
	for _, d := range found {
		for _, step := range d.GetSteps() {
			images = append(images, step.GetImage())
		}
	}
	return credentials(ctx, c, api, images)
}

func cancel(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "cancel",
		Usage:       "stop the deployment of a stack that is running",
		ArgsUsage:   "STACK",
		Description: `The leader does not start a further change. Updates and jobs that have begun continue. "ctl stack rollback" undoes the changes.`,
		Flags:       []cli.Flag{conn.TimeoutFlag(conn.AnswerTimeout)},
		Before:      oneStack,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			stack := c.Args().First()
			resp, err := conn.Change(ctx, api, controlv1.ControlClient.CancelDeployment, &controlv1.CancelDeploymentRequest{Stack: stack})
			if err != nil {
				return explainOldManager(err)
			}
			if resp.GetCancelled() == nil {
				return iostreams.WithHint(rpc.Errorf(errdefs.ErrFailedPrecondition, "no deployment of stack %s is running", stack), "ctl stack history "+stack)
			}
			s.Info(`updates and jobs that have begun continue; "ctl stack rollback %s" undoes the changes`, stack)
			return s.Println("deployment %d of stack %s is cancelled", resp.GetCancelled().GetNumber(), stack)
		}),
	}
}
