package volumes_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// onlyTask returns the first task of dev03.
func (w *restoreWorld) onlyTask() *store.Task {
	return slices.Collect(w.Snapshot().TasksByNode(num(3)))[0]
}

// placesAfterEntry returns the places of a database whose host is lost, before or after the entry of a restore.
func placesAfterEntry(isWritten bool) string {
	if isWritten {
		return "pending"
	}
	return "dev03*?"
}

func TestAPinKeepsOnlyAReplicaThatMayStillRun(t *testing.T) {
	t.Parallel()
	pinned := func(w *restoreWorld) { w.Create(pinnedService("db", "data")) }
	for name, tt := range map[string]struct {
		create   func(*restoreWorld)
		farewell modelv1.Farewell
		kept     bool
	}{
		"with the option pin":        {create: pinned, kept: true},
		"without it":                 {create: func(w *restoreWorld) { w.Create(plainService("data", 1)) }, kept: true},
		"a task from before the pin": {create: func(w *restoreWorld) { w.Task(80, w.Create(plainService("data", 1)), 1, 3, taskstate.Running) }, kept: true},
		"a daemon that restarts":     {create: pinned, farewell: modelv1.Farewell_FAREWELL_RESTARTING, kept: true},
		"a host that has shut down":  {create: pinned, farewell: modelv1.Farewell_FAREWELL_HOST_DOWN},
		"a node that has left":       {create: pinned, farewell: modelv1.Farewell_FAREWELL_LEAVING},
		"a volume without a pin":     {create: func(w *restoreWorld) { w.Task(80, w.Create(plainService("other", 1)), 1, 3, taskstate.Running) }, kept: true},
		"a cache":                    {create: func(w *restoreWorld) { w.Task(80, w.Create(cacheService("other")), 1, 3, taskstate.Running) }},
		"a restored swarm":           {create: func(w *restoreWorld) { pinned(w); w.Settle(nil); w.Restore() }},
		"an exclusive task": {create: func(w *restoreWorld) {
			req := pinnedService("db", "data")
			req.Spec.Exclusive = true
			w.Create(req)
		}},
		"a job": {create: func(w *restoreWorld) {
			req := pinnedService("db", "data")
			req.Spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}
			w.Create(req)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inRestoreWorld(t, func(w *restoreWorld) {
				tt.create(w)
				w.Settle(nil)
				if got := w.onlyTask(); !got.Available() {
					w.Fatalf("task %+v does not run", got)
				}
				w.IgnoresStops = true
				w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(3).Bytes(), Status: &modelv1.NodeStatus{
					State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: w.Snapshot().Now().UnixNano(), Farewell: tt.farewell,
				}}}})
				w.Settle(nil)
				if got := w.onlyTask().HoldsReplica(); got != tt.kept {
					w.Errorf("the task is kept: %v, want %v", got, tt.kept)
				}
			})
		})
	}
}

func TestAKeptTaskDoesNotCountAsRunningAndContinuesWithItsNode(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(pinnedService("db", "data"))
		w.loseHost()
		first := w.onlyTask()
		w.Pass(48 * time.Hour) // other tasks are orphaned by now
		w.wantPlaces("dev03*?")
		const want = "volume data is on dev03, which is down for "
		if got := display.Task(w.Snapshot(), w.onlyTask()).GetTask().GetReason(); !strings.HasPrefix(got, want) || w.View("db").GetRunning() != 0 {
			w.Errorf("%d tasks run, reason %q; want none, and %q", w.View("db").GetRunning(), got, want)
		}
		if got := w.FormatAnswer("db"); !strings.Contains(got, "db.1: "+want) || !strings.Contains(got, "the task continues when the node returns") {
			w.Errorf("the explanation lacks the volume or the outlook:\n%s", got)
		}
		w.Observe(3, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN, LostSince: w.Snapshot().Now().UnixNano()})
		if got := w.FormatAnswer("db"); !strings.Contains(got, "the managers do not replace the task") {
			w.Errorf("the explanation for a silent node promises a replacement:\n%s", got)
		}
		w.report(3)
		w.wantPlaces("dev03*")
		if got := w.onlyTask(); got != first || w.View("db").GetRunning() != 1 {
			w.Errorf("%d tasks run, the first one is %+v; want only the unchanged task", w.View("db").GetRunning(), got)
		}
	})
}

func TestAnUpdateOfAKeptTaskWaitsForItsNodeUnlessItLeavesTheVolume(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(pinnedService("db", "data"))
		w.loseHost()
		w.restart()
		w.wantPlaces("dev03*? pending")
		w.change(func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts[0].Source = "restored" })
		w.wantPlaces("dev02*")
	})
}

// TestTheEntryThatEndsAPinEndsTheKeptTask lets the node return at the worst time, and plans nothing afterwards.
func TestTheEntryThatEndsAPinEndsTheKeptTask(t *testing.T) {
	t.Parallel()
	restore := func(w *restoreWorld) {
		_, err := w.replace()
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "node dev03 does not answer", "--host-is-off dev03")
		if w.mustReplace(hostOff, dryRun); !w.onlyTask().HoldsReplica() {
			w.Error("a refusal or a dry run has ended the task")
		}
		w.mustReplace(hostOff)
	}
	for name, tt := range map[string]struct {
		prepare, command func(*restoreWorld)
		reason           string
	}{
		"a restore": {command: restore, reason: "volume data was replaced while node dev03 was down"},
		"a restore of a volume without a pin": {command: restore, reason: "volume data was replaced", prepare: func(w *restoreWorld) {
			w.unpinData()
			w.add(92, "wal", 3)
			w.change(func(req *controlv1.UpdateServiceRequest) {
				req.Template.Container.Mounts = append(plainService("data", 1).GetTemplate().GetContainer().GetMounts(), &modelv1.Mount{
					Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "wal", Target: "/wal", VolumeOptions: map[string]string{"pin": "true"},
				})
			})
		}},
		"use": {reason: "volume data was replaced", command: func(w *restoreWorld) {
			_, err := w.use("dev02/restored", "data")
			w.WantRefusal(err, errdefs.IsFailedPrecondition, "node dev03 does not answer", "--host-is-off dev03")
			w.mustUse("dev02/restored", "data", "dev03")
		}},
		"unpin": {command: (*restoreWorld).unpinData, reason: "volume data was unpinned while node dev03 was down"},
	} {
		t.Run(name, func(t *testing.T) {
			inRestoreWorld(t, func(w *restoreWorld) {
				service := w.Create(pinnedService("db", "data"))
				if tt.prepare != nil {
					tt.prepare(w)
				}
				w.loseHost()
				kept := slices.DeleteFunc(slices.Collect(w.Snapshot().TasksByService(service)), func(t *store.Task) bool { return !t.Available() })
				if len(kept) != 1 || kept[0].Node != num(3) {
					w.Fatalf("tasks %v are kept, want one on dev03", kept)
				}
				w.Raft.Before = func([]byte) error { w.report(3); return nil }
				tt.command(w)
				if got := w.Snapshot().Task(kept[0].ID); got.Desired != taskstate.Shutdown || !strings.Contains(got.Reason, tt.reason) {
					w.Errorf("desired state %v, reason %q; want a shutdown because %q", got.Desired, got.Reason, tt.reason)
				}
			})
		})
	}
}

func (w *restoreWorld) unpinData() {
	w.Helper()
	if _, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: swarmtest.NewRequestID(), Ref: "data"}); err != nil {
		w.Fatal(err)
	}
}
