package teams

import (
	"cmp"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Part returns the objects of one team, and the networks that it may join.
func Part(snap *store.Snapshot, team *modelv1.Team) *store.Snapshot {
	return snap.ForTeams([]string{team.GetSpec().GetName()})
}

// UseOf returns what counts against the limits of a team. changed replaces the stored record of a service, and may be nil.
func UseOf(snap *store.Snapshot, team *modelv1.Team, changed *modelv1.Service) (use teamspec.Use) {
	part := Part(snap, team)
	for svc := range part.Services() {
		if !svc.GetRemoving() && !slices.Equal(svc.GetId(), changed.GetId()) {
			addService(&use, snap, team, svc)
		}
	}
	if changed != nil {
		addService(&use, snap, team, changed)
	}
	for n := range part.Networks() {
		if !n.GetRemoving() && part.InScope(n.GetSpec().GetName()) {
			use.Objects++
		}
	}
	for _, kind := range []modelv1.FileKind{modelv1.FileKind_FILE_KIND_SECRET, modelv1.FileKind_FILE_KIND_CONFIG} {
		for f := range part.Files(kind) { // also removed ones that a rollback needs, because the managers have their data
			use.Objects, use.FileBytes = use.Objects+1, use.FileBytes+int64(len(f.GetData()))
		}
	}
	for range part.Volumes() {
		use.Objects++
	}
	return use
}

// addService counts each revision that the tasks have or can return to without a request. Otherwise an update that fails on
// purpose would leave many tasks with the large limits of a few.
func addService(use *teamspec.Use, snap *store.Snapshot, team *modelv1.Team, svc *modelv1.Service) {
	snap = snap.Whole() // svc is the team's, and the scope would look that up for each task
	x, numbers := idOf(svc.GetId()), []uint64{svc.GetTarget(), svc.GetCurrent(), servicemode.LastRun(svc).GetRevision()}
	if servicemode.LastRun(svc).GetEndedAt() != 0 {
		numbers = numbers[:2]
	}
	for t := range snap.TasksByService(x) {
		if t.HoldsReplica() && !slices.Contains(numbers, t.Revision) {
			numbers = append(numbers, t.Revision)
		}
	}
	var templates []*modelv1.TaskTemplate
	var tasks uint64
	for _, number := range slices.Compact(numbers) {
		if r := snap.Revision(x, number); r != nil {
			templates, tasks = append(templates, r.GetTemplate()), max(tasks, concurrentTasks(snap, team, svc.GetSpec(), r))
		}
	}
	use.AddService(svc.GetSpec(), tasks, templates)
}

// concurrentTasks returns how many tasks of a revision can run at the same time.
func concurrentTasks(snap *store.Snapshot, team *modelv1.Team, spec *modelv1.ServiceSpec, r *modelv1.Revision) (tasks uint64) {
	if job := spec.GetReplicatedJob(); !servicemode.HasNodeSlots(spec) {
		return spec.GetReplicated().GetReplicas() + min(job.GetCompletions(), cmp.Or(job.GetMaxConcurrent(), job.GetCompletions()))
	}
	g, _ := schedule.GroupOf(idOf(r.GetService()), r, team) // with an unreadable placement, more nodes count
	for n := range snap.Nodes() {
		if g.ViolatedConstraint(new(schedule.NodeOf(n))) == "" {
			tasks++
		}
	}
	return max(1, tasks)
}

// CheckGrowth adds to c the limits that the team passes if tx leaves it with the use after. The transaction then conflicts with others of the team.
func CheckGrowth(tx *store.Tx, team *modelv1.Team, c *teamspec.Check, after teamspec.Use) error {
	c.Growth(sync.OnceValue(func() *modelv1.TeamAmounts { return UseOf(tx.Base(), team, nil).Amounts() }), after.Amounts())
	return tx.RenewTeamUse(team)
}

// Admit returns an error if the rules of a team forbid a network, secret, config or pin that tx is about to write. more is what it adds to
// the use of the team.
func Admit(tx *store.Tx, kind, name string, more teamspec.Use, specs ...proto.Message) error {
	tx.ExpectTeamRules()
	team := tx.TeamOf(name)
	if team == nil {
		return CheckName(tx.Snapshot, kind, name)
	}
	c, use := NewCheck(tx.Snapshot, team, name), UseOf(tx.Snapshot, team, nil)
	c.Settings(specs...)
	use.Objects, use.FileBytes = use.Objects+more.Objects, use.FileBytes+more.FileBytes
	if more != (teamspec.Use{}) {
		if err := CheckGrowth(tx, team, c, use); err != nil {
			return err
		}
	}
	return Refusal(kind, name, c)
}
