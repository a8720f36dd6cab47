package control

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxObstacles limits the objects that the refusal of a team's settings names. It counts the others.
const maxObstacles = 20

const silentNode = "does not answer, so its volumes are unknown"

// remedies has hints for the obstacles that most adoptions meet.
var remedies = []struct{ obstacle, hint string }{
	{teamspec.NoMemoryLimit, "set a limit with: ctl service update --limit-memory SIZE SERVICE"},
	{teamspec.HostUsers, "turn on user namespaces with: ctl service update --userns private SERVICE"},
	{teams.Unsatisfied, "move tasks with: ctl service update --constraint-add CONSTRAINT SERVICE"},
	{silentNode, "wait for a node that is down, or remove it: ctl node rm --force NODE"},
}

// checkObjects returns an error if existing objects break the new rules. c.tx has the new team.
func (c *teamChange) checkObjects() error {
	for svc := range c.tx.Base().Services() {
		if err := c.checkService(svc); err != nil {
			return err
		}
	}
	for n := range c.tx.Networks() {
		if !n.GetRemoving() {
			c.checkOwned("network", n.GetSpec().GetName(), func(check *teamspec.Check) { check.Settings(n.GetSpec()) })
		}
	}
	for _, ft := range []fileType{secrets, configs} {
		for f := range c.tx.Files(ft.kind) {
			if !f.GetRemoving() {
				c.checkOwned(ft.name, f.GetSpec().GetName(), func(check *teamspec.Check) { check.Settings(f.GetSpec()) })
			}
		}
	}
	for _, v := range c.onNodes {
		c.checkOwned("on node "+v.GetNodeName()+", volume", v.GetVolume().GetName(), func(check *teamspec.Check) { check.VolumeOptions(v.GetVolume().GetOptions()) })
	}
	c.checkVolumeSecrets()
	c.warnIf(len(c.silent) > 0 && !slices.Equal(c.old.GetSpec().GetStacks(), c.team.GetSpec().GetStacks()),
		"not all nodes have listed their volumes; the team also owns those with its names on: %s", c.silentNodes())
	return c.refusal()
}

// checkVolumeSecrets records the secrets of cluster volumes that the team would own, and so could change.
func (c *teamChange) checkVolumeSecrets() {
	for v := range c.tx.ClusterVolumes() {
		for _, secret := range v.GetSpec().GetSecrets() {
			if teamspec.Owns(c.team.GetSpec(), secret.GetName()) {
				c.obstacles = append(c.obstacles, fmt.Sprintf("volume %s gives secret %s to its driver", v.GetSpec().GetName(), secret.GetName()))
			}
		}
	}
}

func (c *teamChange) silentNodes() string {
	var names []string
	for node := range c.silent {
		names = append(names, display.NodeNameOf(c.tx.Snapshot, node))
	}
	slices.Sort(names)
	return rpc.OneLine(strings.Join(names, ", "), display.MaxText)
}

// checkOwned records the rules that an object breaks, if the team owns it.
func (c *teamChange) checkOwned(kind, name string, run func(*teamspec.Check)) {
	if !teamspec.Owns(c.team.GetSpec(), name) {
		return
	}
	check := teams.NewCheck(c.tx.Snapshot, c.team, name)
	if run(check); check.Failed() {
		c.obstacles, c.flags = append(c.obstacles, fmt.Sprintf("%s %s uses %s", kind, name, check.Violations())), append(c.flags, check.Flags()...)
	}
}

// checkService checks each revision that a service runs, and drops a previous one that breaks a rule.
func (c *teamChange) checkService(svc *modelv1.Service) error {
	x, name := id.Of(svc.GetId()), svc.GetSpec().GetName()
	if owner := c.tx.TeamOf(name); owner != nil && !bytes.Equal(owner.GetId(), c.team.GetId()) {
		return nil
	}
	c.checkHostPorts(svc)
	var numbers []uint64
	if !svc.GetRemoving() {
		numbers = append(lookup.TaskRevisions(c.tx.Snapshot, svc), svc.GetTarget(), svc.GetCurrent())
		c.checkOwned("service", name, func(check *teamspec.Check) { check.Settings(svc.GetSpec()) })
	}
	for t := range c.tx.TasksByService(x) {
		if !t.Terminal() && c.tx.Node(t.Node) != nil { // the team can run programs also in a task that stops
			numbers = append(numbers, t.Revision)
			c.checkTask(name, t)
		}
	}
	slices.Sort(numbers)
	for _, number := range slices.Compact(numbers) {
		c.checkRevision(svc, number)
	}
	return c.dropForbiddenRollbacks(svc)
}

// dropForbiddenRollbacks makes a service forget its previous revision and its previous release if they break the new rules.
func (c *teamChange) dropForbiddenRollbacks(svc *modelv1.Service) error {
	obstacleOf := func(number uint64) string {
		trial := teamChange{tx: c.tx, team: c.team}
		if trial.checkRevision(svc, number); number == 0 || len(trial.obstacles) == 0 {
			return ""
		}
		return trial.obstacles[0]
	}
	previous, release := obstacleOf(svc.GetPrevious()), obstacleOf(svc.GetPreviousRelease())
	if previous == "" && release == "" || svc.GetRemoving() {
		return nil
	}
	c.warnIf(previous != "", "service %s cannot be rolled back any more: %s", svc.GetSpec().GetName(), previous)
	c.warnIf(release != "", "service %s cannot return to its previous release any more: %s", svc.GetSpec().GetName(), release)
	a := newAdmission(c.tx, id.Of(svc.GetId()), teamRules)
	a.chooseTarget = func() error {
		if previous != "" {
			a.svc.Previous = 0
		}
		if release != "" {
			a.svc.PreviousRelease = 0
		}
		return nil
	}
	return a.admit()
}

func (c *teamChange) checkRevision(svc *modelv1.Service, number uint64) {
	kind, name, template := "service", svc.GetSpec().GetName(), c.tx.Revision(id.Of(svc.GetId()), number).GetTemplate()
	if svc.GetRemoving() {
		kind = "a stopping task of service"
	} else if number != svc.GetTarget() {
		kind = "an older revision of service"
	}
	c.checkOwned(kind, name, func(check *teamspec.Check) { check.Settings(template) })
	if object, team := borrowedObject(c.tx.Snapshot, template); team != "" && c.tx.TeamOf(name) == nil {
		c.obstacles = append(c.obstacles, fmt.Sprintf("%s %s has no team and uses %s", kind, name, object))
	}
}

// checkHostPorts records the ports in mode host that a service would share with one of another team, or of none.
func (c *teamChange) checkHostPorts(svc *modelv1.Service) {
	name := svc.GetSpec().GetName()
	if teamspec.Owns(c.old.GetSpec(), name) == teamspec.Owns(c.team.GetSpec(), name) {
		return
	}
	for _, number := range lookup.UsedRevisions(c.tx.Snapshot, svc) {
		for _, p := range c.tx.Revision(id.Of(svc.GetId()), number).GetTemplate().GetHostPorts() {
			if other := foreignPublisher(c.tx.Snapshot, name, p); other != "" {
				c.obstacles = append(c.obstacles, fmt.Sprintf("service %s shares port %s in mode host with service %s", name, portspec.Of(p), other))
			}
		}
	}
}

// checkTask records a task that the team cannot adopt where it runs, because the adoption restarts nothing.
func (c *teamChange) checkTask(service string, t *store.Task) {
	if !c.adopts(service) {
		return
	}
	n := c.tx.Node(t.Node)
	fault := teams.NodeFault(c.team, n)
	if fault == "" && c.silent[t.Node] != "" && slices.ContainsFunc(c.tx.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts(), featurelevel.IsVolume) {
		fault = silentNode
	}
	if fault != "" {
		c.obstacles = append(c.obstacles, fmt.Sprintf("service %s has a task on node %s, which %s", service, display.NodeName(n), fault))
	}
}

func (c *teamChange) refusal() error {
	if len(c.obstacles) == 0 {
		return nil
	}
	slices.Sort(c.obstacles)
	listed := slices.Compact(c.obstacles)
	if more := len(listed) - maxObstacles; more > 0 {
		listed = append(listed[:maxObstacles], fmt.Sprintf("and %d more", more))
	}
	hint := "change or remove these objects, and repeat the command when their updates have ended"
	for _, remedy := range remedies {
		if slices.ContainsFunc(listed, func(text string) bool { return strings.Contains(text, remedy.obstacle) }) {
			hint += "; " + remedy.hint
		}
	}
	if slices.Sort(c.flags); len(c.flags) > 0 && !slices.Equal(c.old.GetSpec().GetStacks(), c.team.GetSpec().GetStacks()) {
		hint += "; or add: " + strings.Join(slices.Compact(c.flags), " ")
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "team %s: objects break its rules: %s", c.team.GetSpec().GetName(), strings.Join(listed, "; ")), hint)
}
