package control

import (
	"errors"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/teams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func shortList(names []string) string { return rpc.OneLine(strings.Join(names, ", "), display.MaxText) }

func (c *teamChange) releases(name string) bool {
	return teamspec.Owns(c.old.GetSpec(), name) && !teamspec.Owns(c.team.GetSpec(), name)
}

// leavingServices returns the services that lose the team, by name: those that are being removed, or the others.
func (c *teamChange) leavingServices(removing bool) (all []*modelv1.Service) {
	for svc := range c.tx.Services() {
		if svc.GetRemoving() == removing && c.releases(svc.GetSpec().GetName()) {
			all = append(all, svc)
		}
	}
	slices.SortFunc(all, func(a, b *modelv1.Service) int { return strings.Compare(a.GetSpec().GetName(), b.GetSpec().GetName()) })
	return all
}

// release names the services that lose the team and what they gain, and withholds the names that the team was not allowed.
func (c *teamChange) release() (err error) {
	name, services := c.old.GetSpec().GetName(), c.leavingServices(false)
	c.warnIf(len(c.leavingServices(true)) > 0, "removed services of team %s are still stopping, and its rules no longer bind their containers", name)
	if len(services) == 0 {
		return nil
	}
	var spreading []string
	for _, svc := range services {
		c.released = append(c.released, &controlv1.TeamObject{Kind: "service", Name: svc.GetSpec().GetName()})
		if svc.GetSpec().GetGlobal() != nil && teams.ExcludesNodes(c.tx.Snapshot, c.old, c.tx.Revision(id.Of(svc.GetId()), svc.GetTarget())) {
			spreading = append(spreading, svc.GetSpec().GetName())
		}
		err = errors.Join(err, c.withhold(svc, c.forbiddenNames(svc)))
	}
	c.warnIf(true, "without team %s, these services reach other teams in shared networks and all ports of nodes, take their published ports "+
		"from processes of the hosts, and can run on every node, managers included; to remove them: %s", name, c.removalCommands())
	c.warnIf(len(spreading) > 0, "these global services start on more nodes at once: %s", shortList(spreading))
	return err
}

// forbiddenNames reads all revisions, because tasks and rollbacks use older ones.
func (c *teamChange) forbiddenNames(svc *modelv1.Service) *modelv1.WithheldNames {
	var templates []*modelv1.TaskTemplate
	for r := range c.tx.Revisions(id.Of(svc.GetId())) {
		templates = append(templates, r.GetTemplate())
	}
	return teamspec.Withhold(c.old.GetSpec(), svc.GetSpec().GetName(), templates, func(x []byte) string { return c.tx.Network(id.Of(x)).GetSpec().GetName() })
}

func (c *teamChange) withhold(svc *modelv1.Service, names *modelv1.WithheldNames) error {
	if proto.Equal(names, svc.GetWithheldNames()) {
		return nil
	}
	a := newAdmission(c.tx, id.Of(svc.GetId()), teamRelease)
	a.svc.WithheldNames = names
	return a.admit()
}

// removalCommands returns the commands that remove the services that lose the team, or "" if there are none.
func (c *teamChange) removalCommands() string {
	var stacks, services, commands []string
	for _, svc := range c.leavingServices(false) {
		if stack := teamspec.StackOf(svc.GetSpec()); c.releases(stack) {
			stacks = append(stacks, stack)
		} else {
			services = append(services, svc.GetSpec().GetName())
		}
	}
	if slices.Sort(stacks); len(stacks) > 0 {
		commands = append(commands, "ctl stack rm "+firstNames(slices.Compact(stacks)))
	}
	if len(services) > 0 {
		commands = append(commands, "ctl service rm "+firstNames(services))
	}
	return strings.Join(commands, "; ")
}

// maxNamesInCommand limits the objects in a proposed command. The next attempt names the others.
const maxNamesInCommand = 100

func firstNames(names []string) string {
	return strings.Join(names[:min(len(names), maxNamesInCommand)], " ")
}
