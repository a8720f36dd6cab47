package dispatch

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxUnresponsive limits the unresponsive tasks of a node. The managers get further ones when the first have ended.
const maxUnresponsive = 2000

// sanitizeUnresponsive returns the valid tasks, each once and ordered by id.
func sanitizeUnresponsive(all []*modelv1.UnresponsiveTask) (out []*modelv1.UnresponsiveTask) {
	for _, u := range all[:min(len(all), maxUnresponsive)] {
		if len(u.GetTask()) == id.Size {
			cause := u.GetCause()
			if cause < sickness.Disk || cause > sickness.Container {
				cause = sickness.Container
			}
			out = append(out, &modelv1.UnresponsiveTask{Task: u.GetTask(), Cause: cause, ProgramEnded: u.GetProgramEnded(), Stuck: u.GetStuck()})
		}
	}
	slices.SortFunc(out, func(a, b *modelv1.UnresponsiveTask) int { return bytes.Compare(a.GetTask(), b.GetTask()) })
	return slices.CompactFunc(out, func(a, b *modelv1.UnresponsiveTask) bool { return bytes.Equal(a.GetTask(), b.GetTask()) })
}

// applyHealth applies the last conditions and unresponsive tasks of a node. It stores the tasks at once, because the agent has
// waited already.
func (l *leases) applyHealth(snap *store.Snapshot, node id.ID, now time.Time) {
	ls := l.nodes[node]
	if ls.health == nil {
		return
	}
	l.report(ls, ls.health.GetConditions(), now)
	l.applyLogDiskFault(ls, now)
	l.applyVolumeFindings(snap, node, ls)
	var tasks []*modelv1.UnresponsiveTask
	for _, u := range ls.health.GetUnresponsiveTasks() {
		x, _ := id.FromBytes(u.GetTask()) // a zero id matches no task
		if t := snap.Task(x); t != nil && t.Node == node {
			u = proto.CloneOf(u)
			u.Since = cmp.Or(sickness.OfTask(ls.status, x).GetSince(), now.UnixNano())
			u.ProgramEnded = u.GetProgramEnded() || ranBeforeReboot(t, ls.status)
			tasks = append(tasks, u)
		}
	}
	tasks = keepEnded(snap, ls.status, tasks)
	if !slices.EqualFunc(tasks, ls.status.GetUnresponsiveTasks(), func(a, b *modelv1.UnresponsiveTask) bool { return proto.Equal(a, b) }) {
		s := cloneStatus(ls.status)
		s.UnresponsiveTasks = tasks
		l.set(ls, s)
	}
}

// keepEnded adds the listed tasks of a node that ran before its reboot, until their end is stored. Otherwise they would get
// connections again between the repair of the runtime and the next attempt of the agent.
func keepEnded(snap *store.Snapshot, node *modelv1.NodeStatus, tasks []*modelv1.UnresponsiveTask) []*modelv1.UnresponsiveTask {
	for _, old := range node.GetUnresponsiveTasks() {
		x, _ := id.FromBytes(old.GetTask()) // a zero id matches no task
		at, found := slices.BinarySearchFunc(tasks, old, func(a, b *modelv1.UnresponsiveTask) int { return bytes.Compare(a.GetTask(), b.GetTask()) })
		if t := snap.Task(x); !found && t != nil && ranBeforeReboot(t, node) {
			tasks = slices.Insert(tasks, at, &modelv1.UnresponsiveTask{Task: old.GetTask(), Cause: sickness.Container, ProgramEnded: true, Since: old.GetSince()})
		}
	}
	return tasks
}

// ranBeforeReboot reports whether the program of t has ended with its host. The agent cannot report that if its journal has
// lost the start.
func ranBeforeReboot(t *store.Task, node *modelv1.NodeStatus) bool {
	return t.Observed == taskstate.Running && t.ObservedAt < node.GetRebootedAt()
}
