package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type teamRequest interface {
	request.Message
	GetSpec() *modelv1.TeamSpec
	GetDryRun() bool
}

// A teamChange is one attempt to give a team new settings. It is one transaction, so no team is ever half adopted: apply refuses
// it if an object has changed since its check (Team.checked_index), and refuses the changes that were checked under the old rules.
type teamChange struct {
	tx *store.Tx
	// old has only an id for a new team, and team is nil for a removed one.
	old, team *modelv1.Team
	// onNodes and silent are the results of NodeVolumes.
	onNodes []*controlv1.VolumeView
	silent  map[id.ID]string

	// obstacles are the objects that break the new rules, and flags those of "ctl team" that would permit them.
	obstacles, flags []string
	warnings         []string
	released         []*controlv1.TeamObject
}

// changeTeam gives the spec of msg to the team that find returns.
func (s *Server) changeTeam(ctx context.Context, msg teamRequest, find func(*store.Snapshot) (*modelv1.Team, error)) (*controlv1.TeamChange, error) {
	spec, err := teamspec.Complete(msg.GetSpec())
	if err != nil {
		return nil, err
	}
	asked, result := teamChange{}, &controlv1.TeamChange{}
	askNodes := func(snap *store.Snapshot) (id.ID, error) {
		old, err := find(snap)
		if err == nil && !teamspec.OnlyWidens(old.GetSpec(), spec) {
			asked.onNodes, asked.silent = s.NodeVolumes(ctx, snap)
		}
		return idOrError(old, err)
	}
	write := func(tx *store.Tx) (err error) {
		c := teamChange{tx: tx, onNodes: asked.onNodes, silent: asked.silent}
		if c.old, err = find(tx.Snapshot); err != nil || proto.Equal(c.old.GetSpec(), spec) {
			return err
		}
		c.team = &modelv1.Team{Meta: c.old.GetMeta(), Id: c.old.GetId(), Spec: spec}
		err = c.write()
		result.Adopted, result.Released, result.Warnings = c.adopted(), c.released, c.warnings
		return err
	}
	if snap := s.snapshot(); msg.GetDryRun() {
		if _, err = askNodes(snap); err == nil {
			_, err = snap.Try(write)
		}
		return result, err
	}
	a, err := s.change(ctx, msg, askNodes, func(tx *store.Tx, _ id.ID) error { return write(tx) })
	result.Id = a.Object.Bytes()
	return result, err
}

func (c *teamChange) write() error {
	spec, stacks := c.team.GetSpec(), map[string]bool{}
	if err := cmp.Or(checkOverlap(c.tx.Snapshot, spec), checkBackupLoginOwner(c.tx.Snapshot, spec)); err != nil {
		return err
	}
	for _, stack := range spec.GetStacks() {
		stacks[stack] = true
	}
	narrows := !teamspec.OnlyWidens(c.old.GetSpec(), spec)
	if narrows {
		c.team.CheckedIndex = c.tx.Base().Index()
	}
	if err := errors.Join(c.tx.PutTeam(c.team), setClaims(c.tx, store.ClaimTeamStack, id.Of(c.team.GetId()), stacks)); err != nil {
		return err
	}
	if narrows {
		if err := c.checkObjects(); err != nil {
			return err
		}
		if err := c.release(); err != nil {
			return err
		}
	}
	c.warn()
	c.warnOfStrandedObjects()
	c.warnings = append(c.warnings, floating.PortWarnings(c.tx.Base(), c.tx.Snapshot)...)
	return c.setDeadlines()
}

// checkOverlap returns an error if two teams would own one name or host name, or one could change a shared network or middleware.
func checkOverlap(snap *store.Snapshot, spec *modelv1.TeamSpec) error {
	var f faults.List
	for t := range snap.Teams() {
		if t.GetSpec().GetName() == spec.GetName() {
			continue
		}
		host := teamspec.CommonHost(spec, t.GetSpec())
		f.Check(host == "", "the host name %s belongs to team %s", host, t.GetSpec().GetName())
		for _, pair := range [][2]*modelv1.TeamSpec{{spec, t.GetSpec()}, {t.GetSpec(), spec}} {
			user, owner := pair[0], pair[1]
			for _, stack := range user.GetStacks() {
				f.Check(!teamspec.Owns(owner, stack), "the names of stack %s would belong to team %s too", stack, t.GetSpec().GetName())
			}
			for _, name := range teamspec.Allowed(user, teamspec.AllowNetwork) {
				f.Check(!teamspec.Owns(owner, name), "team %s would share network %s of team %s, and only a network of no team can be shared", user.GetName(), name, owner.GetName())
			}
			for _, name := range teamspec.Allowed(user, teamspec.AllowMiddleware) {
				f.Check(!teamspec.Owns(owner, name), "team %s would use middleware %s, which team %s can change", user.GetName(), name, owner.GetName())
			}
		}
	}
	return slices.Compact(f).Err("team " + spec.GetName())
}

func (c *teamChange) adopts(name string) bool {
	return teamspec.Owns(c.team.GetSpec(), name) && !teamspec.Owns(c.old.GetSpec(), name)
}

func (c *teamChange) adopted() []*controlv1.TeamObject {
	return slices.DeleteFunc(teamObjects(teams.Part(c.tx.Snapshot, c.team), c.onNodes), func(o *controlv1.TeamObject) bool { return !c.adopts(o.GetName()) })
}

// setDeadlines lets the tasks that new constraints evict wait for their successors, as in a drain.
func (c *teamChange) setDeadlines() (err error) {
	if slices.Equal(c.old.GetSpec().GetConstraints(), c.team.GetSpec().GetConstraints()) {
		return nil
	}
	before, after := display.NewEvictions(c.tx.Base()), display.NewEvictions(c.tx.Snapshot)
	var leaving []*store.Task
	for n := range c.tx.Base().Nodes() {
		known := before.Staying(n)
		tasks := slices.DeleteFunc(after.Staying(n), func(t *store.Task) bool { return slices.Contains(known, t) })
		if leaving = append(leaving, tasks...); len(tasks) > 0 && len(known) == 0 { // an earlier deadline stays
			n = proto.CloneOf(n)
			n.LeaveBy = now(c.tx.Snapshot) + int64(clusterspec.WaitingDrainDeadline)
			err = errors.Join(err, c.tx.PutNode(n))
		}
	}
	if spec := c.team.GetSpec(); len(leaving) > 0 && len(c.fittingNodes()) == 0 {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "team %s: all its tasks would stop, because no node satisfies %s", spec.GetName(), strings.Join(spec.GetConstraints(), " and ")),
			"correct the constraints, or label the nodes first: ctl node update --label-add KEY=VALUE NODE")
	}
	c.warnIf(len(leaving) > 0, "these tasks must leave their nodes: %s", display.TaskNames(c.tx.Snapshot, leaving))
	return err
}

func (c *teamChange) fittingNodes() []*modelv1.Node {
	return slices.DeleteFunc(slices.Collect(c.tx.Nodes()), func(n *modelv1.Node) bool { return teams.ViolatedConstraint(c.team, n) != "" })
}

func (c *teamChange) warnIf(holds bool, format string, args ...any) {
	if holds {
		c.warnings = append(c.warnings, fmt.Sprintf(format, args...))
	}
}

func (c *teamChange) warn() {
	spec, name := c.team.GetSpec(), c.team.GetSpec().GetName()
	for _, entry := range spec.GetAllow() {
		if !slices.Contains(c.old.GetSpec().GetAllow(), entry) {
			network, shares := strings.CutPrefix(entry, string(teamspec.AllowNetwork)+"=")
			c.warnIf(shares && c.tx.NetworkByName(network) == nil, "network %s does not exist yet: ctl network create %[1]s", network)
			c.warnIf(teamspec.CanGiveRoot(entry), "with %s, team %s may be able to become root on its nodes", entry, name)
			c.warnIf(strings.HasPrefix(entry, string(teamspec.AllowLabel)+"="),
				"with %s, team %s chooses the value; some settings make Traefik read its files or call any address", entry, name)
		}
	}
	use := teams.UseOf(c.tx.Snapshot, c.team).Amounts()
	for _, l := range teamspec.Limits {
		has, limit := l.Of(use), l.Of(spec.GetLimits())
		c.warnIf(has > limit, "team %s is above its limit for %s (%s of %s): it keeps what it has, and gets no more", name, l.Noun, l.Format(has), l.Format(limit))
	}
	if slices.Equal(c.old.GetSpec().GetConstraints(), spec.GetConstraints()) {
		return
	}
	nodes := c.fittingNodes()
	c.warnIf(slices.ContainsFunc(nodes, func(n *modelv1.Node) bool { return n.GetRole() == manager }),
		"the tasks of team %s can run on managers, where a fault of the kernel would give them the whole swarm; %s prevents that", name, teamspec.DefaultConstraint)
	if len(nodes) == 0 && slices.Equal(spec.GetConstraints(), []string{teamspec.DefaultConstraint}) {
		c.warnIf(true, "the swarm has no worker, so no task of team %s runs; add one, or use the managers: ctl team update --constraint-rm %s --constraint node.role==manager %[1]s", name, teamspec.DefaultConstraint)
	} else {
		c.warnIf(len(nodes) == 0, "no task of team %s runs, because no node satisfies %s", name, strings.Join(spec.GetConstraints(), " and "))
	}
}

// warnOfStrandedObjects names the services and pinned volumes that the team's constraints leave without a node. An idle one, such as a
// scheduled job, would fail only when it is needed.
func (c *teamChange) warnOfStrandedObjects() {
	if len(c.fittingNodes()) == 0 { // warn has said so
		return
	}
	var stranded []string
	base, part := c.tx.Base(), teams.Part(c.tx.Snapshot, c.team)
	for svc := range part.Services() {
		name, target := svc.GetSpec().GetName(), part.Revision(id.Of(svc.GetId()), svc.GetTarget())
		if !svc.GetRemoving() && !teams.HasNode(base, c.team, target) && teams.HasNode(base, base.TeamOf(name), target) {
			stranded = append(stranded, "service "+name)
		}
	}
	for v := range part.Volumes() {
		if n := base.Node(id.Of(v.GetNode())); n != nil && teams.NodeFault(c.team, n) != "" && teams.NodeFault(base.TeamOf(v.GetName()), n) == "" {
			stranded = append(stranded, "volume "+v.GetName()+" on "+display.NodeName(n))
		}
	}
	slices.Sort(stranded)
	c.warnIf(len(stranded) > 0, "with %s, no task can run for: %s", strings.Join(c.team.GetSpec().GetConstraints(), " and "), rpc.OneLine(strings.Join(stranded, ", "), display.MaxText))
}
