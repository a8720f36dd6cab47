package volumes

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxStopWait limits how long a removal waits for stopping tasks. The removal is then refused. It also waits only for
	// half of the time of its request, so that the caller gets the refusal, or the node has time to delete the data.
	maxStopWait = time.Minute
	// stopPoll is the pause between two looks at a volume with stopping tasks.
	stopPoll = 500 * time.Millisecond
)

// A lastTasksError refuses the removal of a volume that only tasks use which end without an operator.
type lastTasksError struct{ error }

func (e lastTasksError) Unwrap() error { return e.error }

// findUnused returns the volume to which ref refers, and the state in which no service uses it. It waits for the last tasks
// with the volume, and returns an error if the volume must stay.
func (s *Server) findUnused(ctx context.Context, ref string) (*store.Snapshot, *controlv1.VolumeView, error) {
	limit := maxStopWait
	if deadline, has := ctx.Deadline(); has {
		limit = min(limit, time.Until(deadline)/2)
	}
	waiting, stop := context.WithTimeout(ctx, limit)
	defer stop()
	var first *controlv1.VolumeView
	for {
		snap := s.snapshot()
		v, err := s.findVolume(ctx, snap, ref)
		if err != nil {
			return nil, nil, err
		}
		switch first = cmp.Or(first, v); {
		case v.GetFault() != "":
			return nil, nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s cannot be deleted: %s", v.GetVolume().GetName(), v.GetFault()), faultHint(snap, v))
		case awaitsName(snap, v), !isSameCopy(first, v):
			return nil, nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s was not deleted: another command has changed it in the meantime", ref), "see: ctl volume ls")
		}
		err = checkUnused(snap, ref, v)
		if _, ends := errors.AsType[lastTasksError](err); !ends || !wait.Sleep(waiting, stopPoll) {
			return snap, v, err
		}
	}
}

// awaitsName reports whether v is the source of a replacement that its node has not finished. It is the data in use already.
func awaitsName(snap *store.Snapshot, v *controlv1.VolumeView) bool {
	pinned := snap.Volume(id.Of(v.GetVolume().GetId()))
	return store.AwaitsRename(pinned) && bytes.Equal(pinned.GetNode(), v.GetNode())
}

// isSameCopy reports whether two views with one name show the same data on the same node.
func isSameCopy(a, b *controlv1.VolumeView) bool {
	return bytes.Equal(a.GetNode(), b.GetNode()) && bytes.Equal(a.GetVolume().GetId(), b.GetVolume().GetId()) &&
		a.GetVolume().GetCreatedAt() == b.GetVolume().GetCreatedAt()
}

func isLive(snap *store.Snapshot, task []byte) bool {
	t := snap.Task(id.Of(task))
	return t != nil && !t.Terminal()
}

// checkUnused returns an error if a service needs a volume. A service does not need the copy of an ended task whose successor
// runs on another node, or waits for the next pin.
func checkUnused(snap *store.Snapshot, ref string, v *controlv1.VolumeView) error {
	name, tasks := v.GetVolume().GetName(), v.GetVolume().GetTasks()
	if len(v.GetServices()) == 0 {
		return nil
	}
	pinned := v.GetPinned() || mayChoose(snap, snap.VolumeByName(name), snap.Node(id.Of(v.GetNode())))
	if pinned || slices.ContainsFunc(tasks, func(task []byte) bool { return isLive(snap, task) }) {
		return refuseUsedVolume(snap, ref, v)
	}
	awaited := proto.CloneOf(v.GetVolume())
	awaited.Tasks = slices.DeleteFunc(awaited.Tasks, func(task []byte) bool { return runsElsewhere(snap, snap.Task(id.Of(task))) })
	rest := &controlv1.VolumeView{Volume: awaited, Node: v.GetNode()}
	addUsers(snap, rest)
	waiting := waitingJobs(snap, name)
	services := slices.DeleteFunc(rest.GetServices(), func(service string) bool { return slices.Contains(waiting, service) })
	if len(services) == 0 {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s: a later task on node %s gets its data", phrase.VolumeInUse(name, display.ServiceNames(services)), v.GetNodeName()),
		"repeat the command when the service is removed, or when its replica runs on another node; see: ctl service ps "+services[0])
}

// runsElsewhere reports whether the slot of a task, which can be nil, has a running task on another node.
func runsElsewhere(snap *store.Snapshot, ended *store.Task) bool {
	if ended == nil || ended.Slot == 0 {
		return false
	}
	for t := range snap.TasksByService(ended.Service) {
		if t.Slot == ended.Slot && t.Node != ended.Node && t.Desired == taskstate.Running && t.Observed == taskstate.Running {
			return true
		}
	}
	return false
}

// refuseUsedVolume returns the error for the removal of a volume that services use. It is a lastTasksError if only removed
// slots use the volume. Its hint repeats ref as the caller has typed it: by the next attempt, another form can mean the volume of
// another node.
func refuseUsedVolume(snap *store.Snapshot, ref string, v *controlv1.VolumeView) error {
	name, mayWait := v.GetVolume().GetName(), true
	inUse := phrase.VolumeInUse(name, display.ServiceNames(v.GetServices()))
	for _, user := range v.GetServices() {
		x, held := snap.Holder(store.ClaimServiceName, user)
		if !held || isLeaving(snap, snap.Service(x), v) {
			continue
		}
		if mayMount(snap, x, name) {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s", inUse),
				"remove the service, or restart it without this volume and its data: ctl service update --mount-rm TARGET "+user)
		}
		mayWait = false // the update that removes the mount can still be rolled back
	}
	err := rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s, whose last tasks with it have not ended yet", inUse),
		"try again when they have stopped, which can take their grace period: ctl volume rm "+ref)
	if mayWait {
		return lastTasksError{err}
	}
	return err
}

// isLeaving reports whether a service uses v only with tasks that are about to end, and that no task will replace.
func isLeaving(snap *store.Snapshot, svc *modelv1.Service, v *controlv1.VolumeView) bool {
	if svc.GetRemoving() {
		return true
	}
	if hasPinnedData(snap, v) && needsPinned(snap, svc, v.GetVolume().GetName()) {
		return false
	}
	replicated, hasTask := svc.GetSpec().GetReplicated(), false
	for t := range snap.TasksByService(id.Of(svc.GetId())) {
		if t.Terminal() || !hasVolume(t, v.GetVolume()) {
			continue
		}
		if t.Desired != taskstate.Remove && (replicated == nil || replicated.GetReplicas() > 0) {
			return false
		}
		hasTask = true
	}
	return hasTask
}

// hasVolume reports whether the managers have given v to t, or the node of v lists t.
func hasVolume(t *store.Task, v *modelv1.NodeVolume) bool {
	return slices.Contains(t.Volumes, id.Of(v.GetId())) || slices.ContainsFunc(v.GetTasks(), func(task []byte) bool { return id.Of(task) == t.ID })
}
