package volumes

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Two processes of a database destroy its files, and its lock file does not stop them: each is process 1 of a container.
// So the managers refuse a change that adds a second writer of the same program (decision 111).

const sharingHint = "add the volume option sharing=all if the program allows several writers"

// CheckWriters returns an error if the change of the service x in tx adds a writer that could damage a volume. Writers that
// the service had before do not count as added. stack can be nil.
func CheckWriters(tx *store.Tx, x id.ID, stack *controlv1.StackContext) error {
	svc := tx.Service(x)
	c := storedSharer(tx.Snapshot, svc, svc.GetTarget())
	if svc.GetOneOff() != nil || !volumespec.HasNamedVolumes(c.template) { // "ctl service run" asks for consent itself
		return nil
	}
	after, before := writersIn(tx.Snapshot), sync.OnceValue(func() *sharing { return writersIn(tx.Base()) })
	for u := range c.uses(after.snap) {
		if !u.writes() || volumespec.AllowsWriters(u.mount) {
			continue
		}
		had := func() uint64 { return before().countOf(x, u.volume) }
		if i := slices.IndexFunc(after.of(u.volume), func(o use) bool { return hasLeftStack(tx.Snapshot, o, stack) }); i >= 0 && volumespec.HoldsData(u.mount) && had() == 0 {
			return refuseWriter(u, "deploy with --prune, which removes that service first",
				"service %s has left the stack files, and still writes to volume %s", after.of(u.volume)[i].name(), u.volume)
		}
		switch rivals, count := after.rivals(u); {
		case count <= 1 || count <= had():
		case len(rivals) == 0:
			return refuseWriter(u, "keep one replica; or give each replica a new, empty volume, such as "+u.volume+"-{{.Task.Slot}}; or add the volume option pin=false if the volume is a cache",
				"%d tasks would write to the pinned volume %s at the same time", count, u.volume)
		case tx.Service(rivals[0].id()) == nil:
			return refuseWriter(u, "use another volume", "a service outside of the team writes to volume %s with the same program", u.volume)
		default:
			return refuseWriter(u, "use another volume; or first remove that service: ctl service rm "+rivals[0].name(),
				"service %s writes to the pinned volume %s with the same program", rivals[0].name(), u.volume)
		}
	}
	return nil
}

func refuseWriter(u use, hint, format string, args ...any) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: %s, and a second writer can damage the data", u.name(), fmt.Sprintf(format, args...)),
		hint+"; or "+sharingHint)
}

// hasLeftStack reports whether u writes, and its service is no longer in the files of the stack that is deployed.
func hasLeftStack(snap *store.Snapshot, u use, stack *controlv1.StackContext) bool {
	return u.writes() && snap.Service(u.id()) != nil && slices.Contains(stack.GetLeftServices(), u.name())
}

// writes reports whether a task writes to the volume, now or without another request.
func (u use) writes() bool {
	isOver := u.service.GetSpec().GetSchedule() == nil && servicemode.LastRun(u.service).GetEndedAt() != 0
	return volumespec.Writes(u.mount) && u.tasks > 0 && !isOver
}

// writersIn returns the sharing of the stored services. It also has the revisions from which services are being updated.
func writersIn(snap *store.Snapshot) *sharing {
	s := newSharing(snap)
	s.hasCurrent = true
	return s
}

// countOf returns the number of tasks that write a volume with the program of the service x. It is at least 1 if x writes there,
// and 0 if x does not, or allows several writers.
func (s *sharing) countOf(x id.ID, volume string) (most uint64) {
	for _, u := range s.of(volume) {
		if u.id() == x && u.writes() && !volumespec.AllowsWriters(u.mount) {
			_, count := s.rivals(u)
			most = max(most, count, 1)
		}
	}
	return most
}

// rivals returns the other services that write the pinned volume of u with the same program, and the number of all such tasks.
func (s *sharing) rivals(u use) (others []use, tasks uint64) {
	if !s.getsPin(u) {
		return nil, 0
	}
	tasks = u.tasks
	for _, o := range s.of(u.volume) {
		counted := o.id() == u.id() || slices.ContainsFunc(others, func(r use) bool { return r.id() == o.id() })
		if !counted && o.writes() && isSameProgram(u, o) && s.getsPin(o) {
			others, tasks = append(others, o), tasks+o.tasks
		}
	}
	return others, tasks
}

// getsPin reports whether the tasks of u get the pinned volume, and no copy of their own.
func (s *sharing) getsPin(u use) bool {
	v := s.snap.VolumeByName(u.volume)
	switch isGlobal := servicemode.HasNodeSlots(u.service.GetSpec()); {
	case v == nil:
		return !isGlobal && s.isPinned(u.volume)
	case isGlobal:
		return constraintAgainst(s.snap, u.service, u.service.GetTarget(), v) == ""
	}
	follower := reconcile.NewFollower(s.snap, u.service)
	return volumespec.Pins(u.service, u.mount) ||
		slices.Contains(follower.Volumes(u.service.GetTarget(), u.slot), v) || slices.Contains(follower.Volumes(u.service.GetCurrent(), u.slot), v)
}

// isSameProgram reports whether two tasks would do the same with the same files.
func isSameProgram(a, b use) bool {
	x, y := a.template.GetContainer(), b.template.GetContainer()
	sameCommand := slices.Equal(x.GetCommand(), y.GetCommand()) && slices.Equal(x.GetArgs(), y.GetArgs())
	sameFiles := path.Clean(a.mount.GetTarget()) == path.Clean(b.mount.GetTarget()) && overlap(a.mount.GetVolumeSubpath(), b.mount.GetVolumeSubpath())
	return sameCommand && sameFiles && repositoryOf(x.GetImage()) == repositoryOf(y.GetImage())
}

// overlap reports whether one of two paths in a volume contains the other.
func overlap(a, b string) bool {
	dir := func(p string) string { return strings.TrimSuffix(path.Clean("/"+p), "/") + "/" }
	return strings.HasPrefix(dir(a), dir(b)) || strings.HasPrefix(dir(b), dir(a))
}

// repositoryOf returns an image without its tag and its digest.
func repositoryOf(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil { // admission accepts only valid images
		return image
	}
	return named.Name()
}
