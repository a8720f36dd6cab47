package volumes

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Misplacement is a task that has filled a VOLUME of its image while a named volume of the task is still empty.
type Misplacement struct {
	Task *store.Task
	Data *modelv1.MisplacedData
}

// Misplacements has the misplacements of a swarm, by service. It lacks the tasks that have ended or must stop.
type Misplacements map[id.ID][]Misplacement

// FindMisplacements reads the reports of all nodes.
func FindMisplacements(snap *store.Snapshot) Misplacements {
	all := make(Misplacements)
	for n := range snap.Nodes() {
		for _, data := range n.GetStatus().GetMisplacedData() {
			if t := snap.Task(id.Of(data.GetTask())); t.HoldsReplica() {
				all[t.Service] = append(all[t.Service], Misplacement{t, data})
			}
		}
	}
	for _, found := range all {
		slices.SortStableFunc(found, func(a, b Misplacement) int { return cmp.Compare(a.Task.Slot, b.Task.Slot) })
	}
	return all
}

// Fault returns the first misplacement of the revision that a service should run, or nil.
func (ms Misplacements) Fault(snap *store.Snapshot, svc *modelv1.Service) *controlv1.MountFault {
	x := id.Of(svc.GetId())
	for _, m := range ms[x] {
		if m.Task.Revision == svc.GetTarget() {
			return &controlv1.MountFault{Message: display.TaskName(snap, m.Task) + ": " + m.Cause(), Command: m.Command(snap), Version: versionOfMounts(snap, svc)}
		}
	}
	return nil
}

// Cause names both paths.
func (m Misplacement) Cause() string {
	return fmt.Sprintf("it writes its data to %s, which the next task does not get, while its volume %s at %s is empty",
		m.Data.GetFilled(), m.Data.GetVolume(), m.Data.GetTarget())
}

// Command returns the command that mounts the empty volume where the task writes.
func (m Misplacement) Command(snap *store.Snapshot) string {
	fields := []string{"source=" + m.Data.GetVolume(), "target=" + m.Data.GetFilled()}
	template := volumespec.VisibleTemplate(snap.Revision(m.Task.Service, m.Task.Revision).GetTemplate())
	for _, mount := range template.GetContainer().GetMounts() {
		if path.Clean(mount.GetTarget()) != m.Data.GetTarget() {
			continue
		}
		fields[0] = "source=" + mount.GetSource() // with its placeholders
		if subpath := mount.GetVolumeSubpath(); subpath != "" {
			fields = append(fields, "volume-subpath="+subpath)
		}
		for _, key := range slices.Sorted(maps.Keys(mount.GetVolumeOptions())) {
			fields = append(fields, "volume-opt="+key+"="+mount.GetVolumeOptions()[key])
		}
	}
	return fmt.Sprintf("ctl service update --mount-rm %s --mount-add %s %s",
		shell.Quote(m.Data.GetTarget()), mountFlag(fields...), snap.Service(m.Task.Service).GetSpec().GetName())
}

// ConsentCommand returns the command that mounts an anonymous volume where the task writes, which ends the fault.
func (m Misplacement) ConsentCommand(snap *store.Snapshot) string {
	return fmt.Sprintf("ctl service update --mount-add %s %s", mountFlag("target="+m.Data.GetFilled()), snap.Service(m.Task.Service).GetSpec().GetName())
}

// mountFlag returns the value of --mount-add as a word for a shell.
func mountFlag(fields ...string) string {
	var line strings.Builder
	_ = csv.NewWriter(&line).WriteAll([][]string{fields}) // a builder does not fail
	return shell.Quote(strings.TrimSuffix(line.String(), "\n"))
}

// versionOfMounts returns the version of a service that has created its target revision, or 0 if the revision before had the same mounts.
func versionOfMounts(snap *store.Snapshot, svc *modelv1.Service) uint64 {
	x, before := id.Of(svc.GetId()), svc.GetPrevious()
	if svc.GetCurrent() != svc.GetTarget() {
		before = svc.GetCurrent()
	}
	target := snap.Revision(x, svc.GetTarget())
	if before != svc.GetTarget() && slices.Equal(mountPlaces(snap.Revision(x, before)), mountPlaces(target)) {
		return 0
	}
	return target.GetMeta().GetCreatedIndex()
}

// mountPlaces returns the sources and targets of the mounts of a revision, which can be nil, sorted.
func mountPlaces(r *modelv1.Revision) (places []string) {
	for _, m := range r.GetTemplate().GetContainer().GetMounts() {
		places = append(places, m.GetSource()+"\x00"+path.Clean(m.GetTarget()))
	}
	slices.Sort(places)
	return places
}
