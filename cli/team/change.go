package team

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func create(s *iostreams.Streams) *cli.Command {
	defaults, _ := teamspec.Complete(nil) // its only fault is the missing name
	return &cli.Command{
		Name:      "create",
		Usage:     "create a team",
		ArgsUsage: "NAME",
		Description: "The team owns each service, network, secret, config and volume whose name is NAME, or begins with NAME and an underscore or a hyphen. " +
			"It adopts those that exist: the command lists them, and asks on a terminal or warns elsewhere.",
		Flags:  settingFlags(defaults),
		Before: objects.One("team", `"ctl team create [OPTION...] NAME"`),
		Action: func(c *cli.Context) error { return change(c, s, createTeam, true) },
	}
}

func update(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "update",
		Usage:     "change the stacks, exceptions, constraints or limits of a team",
		ArgsUsage: "TEAM",
		Description: "--stack, --allow and --constraint add to the team's entries. A change is refused while an object of the team would break a rule. " +
			"A team above a new limit keeps what it has.",
		Flags: append([]cli.Flag{
			listFlag("stack-rm", "take the stack `NAME` from the team; its objects stay, without rules", ""),
			listFlag("allow-rm", "remove the exception `KIND=VALUE`", ""),
			listFlag("constraint-rm", "remove `CONSTRAINT`", ""),
		}, settingFlags(nil)...),
		Before: objects.One("team", listHint),
		Action: func(c *cli.Context) error { return change(c, s, updateTeam, c.IsSet("stack") || c.IsSet("stack-rm")) },
	}
}

// A sender requests the change of a command line. added is the result of addedSettings.
type sender func(ctx context.Context, c *cli.Context, api *conn.Conn, added *modelv1.TeamSpec, dryRun bool) (*controlv1.TeamChange, error)

// change creates or updates a team, and prints its name. The time in which the user answers does not count for --timeout.
func change(c *cli.Context, s *iostreams.Streams, send sender, movesObjects bool) error {
	added, err := addedSettings(c)
	if err != nil {
		return err
	}
	name, shown := c.Args().First(), &controlv1.TeamChange{}
	request := func(dryRun bool) error {
		return conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			api.Waiting("the leader to check and store team %s", name)
			result, err := send(ctx, c, api, added, dryRun)
			showNews(s, name, dryRun, result, shown)
			shown = result
			return err
		})(c)
	}
	if movesObjects {
		if err := request(true); err != nil {
			return err
		}
		if err := confirm(c.Context, s, name, shown); err != nil {
			return err
		}
	}
	if err := request(false); err != nil {
		return err
	}
	return s.Println("%s", name)
}

// showNews prints the objects and warnings of result that are not in shown.
func showNews(s *iostreams.Streams, team string, dryRun bool, result, shown *controlv1.TeamChange) {
	list := func(deed, noun string, all, known []*controlv1.TeamObject) {
		if names := without(objectNames(all), objectNames(known)); len(names) > 0 {
			s.Info("team %s %s %s:", team, deed, formatter.Count(uint64(len(names)), noun))
			for _, name := range names {
				s.Info("  %s", name)
			}
		}
	}
	adopts, releases := "has adopted", "has released"
	if dryRun {
		adopts, releases = "will adopt", "will release"
	}
	list(adopts, "object", result.GetAdopted(), shown.GetAdopted())
	list(releases, "service", result.GetReleased(), shown.GetReleased())
	s.Warnings(without(result.GetWarnings(), shown.GetWarnings()))
}

func without(list, others []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(text string) bool { return slices.Contains(others, text) })
}

// confirm returns an error unless the user agrees that objects enter or leave the team. It asks only a user who can see the question
// and answer it, and warns others.
func confirm(ctx context.Context, s *iostreams.Streams, name string, planned *controlv1.TeamChange) error {
	var effects []string
	if len(planned.GetAdopted()) > 0 {
		effects = append(effects, "the team's operators can then read, change and remove the adopted objects")
	}
	if len(planned.GetReleased()) > 0 {
		effects = append(effects, "the released services then run on without the team's rules")
	}
	if _, seen := s.Terminal(); len(effects) == 0 || !seen || s.Console == nil {
		s.Warnings(effects)
		return nil
	}
	yes, err := s.Confirm(ctx, strings.Join(effects, ", and ")+"; continue?")
	if err == nil && !yes {
		return fmt.Errorf("team %s: not confirmed, nothing was changed", name)
	}
	return err
}

func createTeam(ctx context.Context, c *cli.Context, api *conn.Conn, added *modelv1.TeamSpec, dryRun bool) (*controlv1.TeamChange, error) {
	added.Name = c.Args().First()
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.CreateTeam, &controlv1.CreateTeamRequest{RequestId: conn.RequestID(), Spec: added, DryRun: dryRun})
	return resp.GetChange(), err
}

func updateTeam(ctx context.Context, c *cli.Context, api *conn.Conn, added *modelv1.TeamSpec, dryRun bool) (*controlv1.TeamChange, error) {
	for try := 1; ; try++ {
		now, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetTeam, &controlv1.GetTeamRequest{Ref: c.Args().First()})
		if err != nil {
			return nil, err
		}
		old := now.GetTeam().GetTeam()
		next, err := changedSpec(c, old.GetSpec(), added)
		if err != nil {
			return nil, err
		}
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateTeam, &controlv1.UpdateTeamRequest{
			RequestId: conn.RequestID(), Ref: c.Args().First(), Version: old.GetMeta().GetVersion(), Spec: next, DryRun: dryRun,
		})
		if !conn.RetriesConflict(err, try) {
			return resp.GetChange(), err
		}
	}
}
