package teams

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Part returns the objects of one team, and the networks that it may join.
func Part(snap *store.Snapshot, team *modelv1.Team) *store.Snapshot {
	return snap.ForTeams([]string{team.GetSpec().GetName()})
}

// UseOf returns what counts against the limits of a team. Objects, files and ports count while the state has a record of them, also after
// their removal. Tasks and volumes count from the request for them. Tasks that are stopping do not count; the reconcile loop limits them.
// The versions of configs that only the history of a stack keeps do not count either, because the history has its own limit.
func UseOf(snap *store.Snapshot, team *modelv1.Team) teamspec.Use {
	part, own, others := Part(snap, team), &holdings{}, &holdings{}
	collect(part, func(name string) *holdings {
		if part.InScope(name) {
			return own
		}
		return others
	})
	return own.use(snap.Whole(), team) // the scope would look up the service of each task
}

// UseOfAll returns UseOf for each team of snap. It reads each object once, however many teams there are.
func UseOfAll(snap *store.Snapshot) map[*modelv1.Team]*modelv1.TeamAmounts {
	all, others := map[*modelv1.Team]*holdings{}, &holdings{}
	for team := range snap.Teams() {
		all[team] = &holdings{}
	}
	if len(all) == 0 {
		return nil
	}
	collect(snap, func(name string) *holdings { return cmp.Or(all[snap.TeamOf(name)], others) })
	uses := make(map[*modelv1.Team]*modelv1.TeamAmounts, len(all))
	for team, h := range all {
		uses[team] = h.use(snap.Whole(), team).Amounts()
	}
	return uses
}

// holdings are the objects of one team.
type holdings struct {
	services []*modelv1.Service
	// pinned has the names of the pinned volumes.
	pinned []string
	// plain counts the networks, secrets and configs.
	plain teamspec.Use
}

// collect adds each object of snap to the holdings for its name.
func collect(snap *store.Snapshot, of func(name string) *holdings) {
	for svc := range snap.Services() {
		h := of(svc.GetSpec().GetName())
		h.services = append(h.services, svc)
	}
	for v := range snap.Volumes() {
		h := of(v.GetName())
		h.pinned = append(h.pinned, v.GetName())
	}
	for n := range snap.Networks() {
		of(n.GetSpec().GetName()).plain.AddObject(0, n.GetRemoving())
	}
	for _, kind := range []modelv1.FileKind{modelv1.FileKind_FILE_KIND_SECRET, modelv1.FileKind_FILE_KIND_CONFIG} {
		for f := range snap.Files(kind) {
			if !OnlyHistoryKeeps(snap, f) {
				of(f.GetSpec().GetName()).plain.AddObject(len(f.GetData()), f.GetRemoving())
			}
		}
	}
}

// OnlyHistoryKeeps reports whether f is a removed or replaced version of a config that the state has only for a rollback to the
// record of a deployment. Such a version does not count against the limits of its team.
func OnlyHistoryKeeps(snap *store.Snapshot, f *modelv1.File) (kept bool) {
	if !f.GetRemoving() {
		return false
	}
	whole := snap.Whole()
	for c := range whole.ClaimsOn(store.InUse(store.KindConfig), id.Of(f.GetId()).String()+"/") {
		if whole.Deployment(id.Of(c.GetOwner())) == nil {
			return false
		}
		kept = true
	}
	return kept
}

func (h *holdings) use(snap *store.Snapshot, team *modelv1.Team) teamspec.Use {
	use := h.plain
	var mounts []volumeMount
	for _, svc := range h.services {
		use.AddObject(0, svc.GetRemoving())
		for c := range snap.ClaimsOwnedBy(id.Of(svc.GetId())) {
			if c.GetKind() == store.ClaimPort {
				use.Ports++
			}
		}
		if !svc.GetRemoving() {
			templates, tasks := possibleTasks(snap, team, svc)
			use.AddTasks(tasks, templates...)
			mounts = append(mounts, volumeMounts(svc, templates)...)
		}
	}
	use.Objects += countVolumes(snap, h.pinned, mounts, team.GetSpec().GetLimits().GetObjects())
	return use
}

// possibleTasks returns the templates that the tasks of a service have or can return to without a request, and how many tasks run
// at the same time. With only the target, an update that fails on purpose would leave many tasks with the large limits of a few.
func possibleTasks(snap *store.Snapshot, team *modelv1.Team, svc *modelv1.Service) (templates []*modelv1.TaskTemplate, tasks uint64) {
	x, numbers := id.Of(svc.GetId()), append(lookup.TaskRevisions(snap, svc), svc.GetTarget(), svc.GetCurrent())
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
func concurrentTasks(snap *store.Snapshot, team *modelv1.Team, spec *modelv1.ServiceSpec, r *modelv1.Revision) uint64 {
	if job := spec.GetReplicatedJob(); !servicemode.HasNodeSlots(spec) {
		return spec.GetReplicated().GetReplicas() + min(job.GetCompletions(), cmp.Or(job.GetMaxConcurrent(), job.GetCompletions()))
	}
	return max(1, suitableNodes(snap, team, r))
}

// A volumeMount is a mount of a named volume.
type volumeMount struct {
	*modelv1.Mount
	service *modelv1.Service
}

// volumeMounts returns one mount for each source in the templates of a service.
func volumeMounts(svc *modelv1.Service, templates []*modelv1.TaskTemplate) (mounts []volumeMount) {
	seen := map[string]bool{}
	for _, t := range templates {
		for _, m := range t.GetContainer().GetMounts() {
			if volumespec.IsNamedVolume(m) && !seen[m.GetSource()] {
				seen[m.GetSource()], mounts = true, append(mounts, volumeMount{m, svc})
			}
		}
	}
	return mounts
}

// countVolumes counts the names of the pinned volumes and of those that the mounts have in their slots. If there are far more
// slots than limit, it counts each without expanding its name, so that a request for many costs no more than one for a few.
func countVolumes(snap *store.Snapshot, pinned []string, mounts []volumeMount, limit int64) int64 {
	names := map[string]bool{}
	for _, name := range pinned {
		names[name] = true
	}
	var slots int64
	for _, m := range mounts {
		if servicespec.HasPlaceholders(m.GetSource()) {
			slots += int64(min(max(1, lookup.SlotCount(m.service)), servicespec.MaxReplicas)) //nolint:gosec // at most MaxReplicas
		} else {
			names[m.GetSource()] = true
		}
	}
	if slots-int64(len(names)) > limit {
		return slots + int64(len(names))
	}
	for _, m := range mounts {
		if !servicespec.HasPlaceholders(m.GetSource()) {
			continue
		}
		for slot := range lookup.Slots(snap, m.service) {
			name, err := placeholder.VolumeName(m.Mount, m.service, slot)
			if err != nil { // the name depends on the node or the task, so it has no pin
				name = fmt.Sprint(m.service.GetSpec().GetName(), "/", slot, "/", m.GetSource())
			}
			names[name] = true
		}
	}
	return int64(len(names))
}
