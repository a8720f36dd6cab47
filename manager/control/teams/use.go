package teams

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Part returns the objects of one team, and the networks that it may join.
func Part(snap *store.Snapshot, team *modelv1.Team) *store.Snapshot {
	return snap.ForTeams([]string{team.GetSpec().GetName()})
}

// UseOf returns what counts against the limits of a team: what its objects hold, and what they can get without a further request.
// Tasks that are stopping do not count; the reconcile loop limits them.
func UseOf(snap *store.Snapshot, team *modelv1.Team) (use teamspec.Use) {
	part, named := Part(snap, team), namedVolumes{}
	snap = snap.Whole() // the scope would look up the service of each task
	for svc := range part.Services() {
		if svc.GetRemoving() {
			continue
		}
		templates, tasks := possibleTasks(snap, team, svc)
		use.AddTasks(tasks, templates...)
		use.Objects, use.Ports = use.Objects+1, use.Ports+heldPorts(snap, svc, templates)
		named.add(svc, templates)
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
	use.Objects += named.countWithPins(part)
	return use
}

// possibleTasks returns the templates that the tasks of a service have or can return to without a request, and how many tasks run
// at the same time. With only the target, an update that fails on purpose would leave many tasks with the large limits of a few.
func possibleTasks(snap *store.Snapshot, team *modelv1.Team, svc *modelv1.Service) (templates []*modelv1.TaskTemplate, tasks uint64) {
	x, numbers := idOf(svc.GetId()), append(lookup.TaskRevisions(snap, svc), svc.GetTarget(), svc.GetCurrent())
	slices.Sort(numbers)
	for _, number := range slices.Compact(numbers) {
		if r := snap.Revision(x, number); r != nil {
			templates, tasks = append(templates, r.GetTemplate()), max(tasks, concurrentTasks(snap, team, svc.GetSpec(), r))
		}
	}
	if servicemode.IsJob(svc.GetSpec()) { // a lower concurrency stops no task
		tasks = max(tasks, uint64(max(0, snap.ServiceCount(x).Wanted)))
	}
	return templates, tasks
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

// heldPorts counts the ports that others cannot publish because of a service. It also keeps those of its previous revision.
func heldPorts(snap *store.Snapshot, svc *modelv1.Service, templates []*modelv1.TaskTemplate) int64 {
	hostPorts := map[portspec.Port]bool{}
	for _, t := range append(slices.Clip(templates), snap.Revision(idOf(svc.GetId()), svc.GetPrevious()).GetTemplate()) {
		for _, p := range t.GetHostPorts() {
			hostPorts[portspec.Of(p)] = true
		}
	}
	return int64(len(hostPorts) + len(svc.GetSpec().GetPorts()))
}

// namedVolumes has the number of volumes for each name in the mounts of a team. The names are patterns with placeholder.AnySlot, so
// that a request for many slots costs no more than one for a few.
type namedVolumes map[string]int64

func (v namedVolumes) add(svc *modelv1.Service, templates []*modelv1.TaskTemplate) {
	spec := svc.GetSpec()
	slots := int64(min(max(1, spec.GetReplicated().GetReplicas(), spec.GetReplicatedJob().GetCompletions()), servicespec.MaxReplicas))
	for _, t := range templates {
		for _, m := range t.GetContainer().GetMounts() {
			if !volumespec.IsNamedVolume(m) {
				continue
			}
			pattern, err := placeholder.VolumeName(m, svc, placeholder.AnySlot)
			if err != nil { // the name depends on the node or the task, so it has no pin
				pattern = spec.GetName() + "/" + m.GetSource()
			}
			if v[pattern] = max(v[pattern], 1); servicespec.HasPlaceholders(m.GetSource()) {
				v[pattern] = max(v[pattern], slots)
			}
		}
	}
}

// countWithPins returns the number of the named volumes together with the pinned ones in part.
func (v namedVolumes) countWithPins(part *store.Snapshot) (count int64) {
	pins := slices.Collect(part.Volumes())
	for _, pattern := range slices.Sorted(maps.Keys(v)) {
		before := len(pins)
		pins = slices.DeleteFunc(pins, func(pin *modelv1.Volume) bool { return placeholder.MatchesVolume(pattern, pin.GetName(), id.ID{}) })
		count += max(v[pattern], int64(before-len(pins)))
	}
	return count + int64(len(pins))
}
