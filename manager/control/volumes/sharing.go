package volumes

import (
	"cmp"
	"iter"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A sharer is a service with the template of its tasks. The state need not have the service yet.
type sharer struct {
	service  *modelv1.Service
	template *modelv1.TaskTemplate
}

func storedSharer(snap *store.Snapshot, svc *modelv1.Service, revision uint64) *sharer {
	return &sharer{svc, snap.Revision(id.Of(svc.GetId()), revision).GetTemplate()}
}

func (s *sharer) id() id.ID    { return id.Of(s.service.GetId()) }
func (s *sharer) name() string { return s.service.GetSpec().GetName() }

// concurrency returns how many tasks of the service can run at the same time. For a global service, that is on one node.
func (s *sharer) concurrency() uint64 {
	spec := s.service.GetSpec()
	if servicemode.HasNodeSlots(spec) {
		return 1
	}
	if job := spec.GetReplicatedJob(); job != nil {
		return min(cmp.Or(job.GetMaxConcurrent(), job.GetCompletions()), job.GetCompletions())
	}
	return spec.GetReplicated().GetReplicas()
}

// A use is a mount of a volume with a certain name.
type use struct {
	*sharer
	mount  *modelv1.Mount
	volume string
	// slot is the first one with this name, and tasks is the number of tasks that can have the name at the same time.
	slot, tasks uint64
}

// isSingle reports whether the volume belongs to one replica of the service, or to replicas that want to share it.
func (u use) isSingle() bool {
	return !servicemode.HasNodeSlots(u.service.GetSpec()) && (u.tasks <= 1 || volumespec.AllowsWriters(u.mount))
}

// uses walks the uses of the volumes in the first slots of s. It leaves out snapshots, and names that depend on the node or the task.
func (s *sharer) uses(snap *store.Snapshot) iter.Seq[use] {
	return func(yield func(use) bool) {
		for _, m := range s.template.GetContainer().GetMounts() {
			for _, u := range s.usesOf(snap, m) {
				if !yield(u) {
					return
				}
			}
		}
	}
}

// usesOf returns the part of uses that belongs to one mount.
func (s *sharer) usesOf(snap *store.Snapshot, m *modelv1.Mount) (uses []use) {
	switch {
	case !volumespec.IsNamedVolume(m), m.GetSource() == "", volumespec.IsSnapshot(m):
		return nil
	case !servicespec.HasPlaceholders(m.GetSource()):
		return []use{{s, m, m.GetSource(), 1, s.concurrency()}}
	}
	checked, index := 0, make(map[string]int)
	for slot := range lookup.Slots(snap, s.service) {
		name, err := placeholder.VolumeName(m, s.service, slot)
		if checked++; err != nil || checked > maxCheckedSlots {
			break
		}
		if _, seen := index[name]; !seen {
			index[name], uses = len(uses), append(uses, use{s, m, name, slot, 0})
		}
		u := &uses[index[name]]
		u.tasks = min(u.tasks+1, s.concurrency())
	}
	return uses
}

// A sharing knows which services mount each volume. One-off jobs do not count, because they follow their source.
// It reads a stored service only when a question concerns one of the service's volumes, so an admission does not cost more in a larger swarm.
type sharing struct {
	// snap has the services of all teams.
	snap *store.Snapshot
	// changed has the names of the services whose stored target does not count.
	changed map[string]bool
	// hasCurrent adds the revisions from which the stored services are being updated.
	hasCurrent bool
	// asked has the volumes whose stored services were read, and read has these services.
	asked map[string]bool
	read  map[id.ID]bool
	// uses is complete only for the volumes in asked, so read it with the method of.
	uses map[string][]use
	// unexpanded are the mounts with placeholders that no volume has concerned yet. To expand a name is the expensive step.
	unexpanded []use
}

// newSharing returns the sharing after a deployment. The changed services replace the stored ones with their names. Of
// several with one name, the first counts.
func newSharing(snap *store.Snapshot, changed ...*sharer) *sharing {
	s := &sharing{snap: snap.Whole(), changed: map[string]bool{}, asked: map[string]bool{}, read: map[id.ID]bool{}, uses: map[string][]use{}}
	for _, c := range changed {
		if !s.changed[c.name()] {
			s.changed[c.name()] = true
			s.add(c)
		}
	}
	return s
}

// addStored adds those of some stored services that the sharing has not read yet.
func (s *sharing) addStored(services iter.Seq[*modelv1.Service]) {
	for svc := range services {
		x := id.Of(svc.GetId())
		if s.read[x] || svc.GetRemoving() {
			continue
		}
		s.read[x] = true
		if !s.changed[svc.GetSpec().GetName()] && svc.GetOneOff() == nil {
			s.add(storedSharer(s.snap, svc, svc.GetTarget()))
		}
		if current := svc.GetCurrent(); s.hasCurrent && current != 0 && current != svc.GetTarget() {
			s.add(storedSharer(s.snap, svc, current))
		}
	}
}

func (s *sharing) add(c *sharer) {
	for _, m := range c.template.GetContainer().GetMounts() {
		if servicespec.HasPlaceholders(m.GetSource()) {
			s.unexpanded = append(s.unexpanded, use{sharer: c, mount: m})
		} else {
			s.addMount(c, m)
		}
	}
}

func (s *sharing) addMount(c *sharer, m *modelv1.Mount) {
	for _, u := range c.usesOf(s.snap, m) {
		s.uses[u.volume] = append(s.uses[u.volume], u)
	}
}

// of returns the uses of a volume.
func (s *sharing) of(volume string) []use {
	if s.asked[volume] {
		return s.uses[volume]
	}
	if len(s.asked) == 0 {
		s.addStored(s.snap.ServicesWithVolumePatterns())
	}
	s.asked[volume] = true
	s.addStored(s.snap.ServicesMounting(volume))
	s.unexpanded = slices.DeleteFunc(s.unexpanded, func(u use) bool {
		mayMatch := len(sortedNames{volume}.candidates(u.mount.GetSource(), "{{")) > 0
		if mayMatch {
			s.addMount(u.sharer, u.mount)
		}
		return mayMatch
	})
	return s.uses[volume]
}

// sharers returns the services that mount one of the volumes, each once.
func (s *sharing) sharers(volumes ...string) (all []*sharer) {
	for _, name := range volumes {
		for _, u := range s.of(name) {
			if !slices.Contains(all, u.sharer) {
				all = append(all, u.sharer)
			}
		}
	}
	return all
}

// maxPlannedServices limits the services in the context of a stack. The managers ignore the others.
const maxPlannedServices = 1000

// sharingWith returns the sharing after the deployment in which one service changes. stack can be nil.
func sharingWith(snap *store.Snapshot, changed *sharer, stack *controlv1.StackContext) *sharing {
	all := []*sharer{changed}
	for _, p := range stack.GetServices()[:min(len(stack.GetServices()), maxPlannedServices)] {
		svc := &modelv1.Service{Id: id.New().Bytes(), Spec: p.GetSpec()}
		if x, exists := snap.Holder(store.ClaimServiceName, p.GetSpec().GetName()); exists {
			svc.Id, svc.DefaultPins = x.Bytes(), snap.Service(x).GetDefaultPins()
		}
		all = append(all, &sharer{svc, p.GetTemplate()})
	}
	return newSharing(snap, all...)
}
