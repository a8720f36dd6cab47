package clustervolume

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// advance changes the record as far as possible, and checks the calls that are due then.
func (s *swarm) advance(want ...Action) []Call {
	s.t.Helper()
	for Next(s.Snapshot(), s.volume(), id.New).Writes() {
		s.write(func(tx *store.Tx) error { return Advance(tx, s.data, id.New) })
	}
	calls := Next(s.Snapshot(), s.volume(), id.New).Calls
	if !slices.EqualFunc(calls, want, func(call Call, action Action) bool { return call.Action == action }) {
		s.t.Fatalf("the calls %v are due, want %v", calls, want)
	}
	return calls
}

// answer lets the only call that is due succeed.
func (s *swarm) answer(action Action) {
	s.t.Helper()
	call := s.advance(action)[0]
	s.write(func(tx *store.Tx) error { return Record(tx, call, Result{Handle: "disk"}) })
	s.advance()
}

// runOnA creates the volume, and returns a task that runs with it on node a.
func (s *swarm) runOnA(service id.ID) id.ID {
	s.t.Helper()
	task := s.place(service, a)
	s.answer(Create)
	s.report(a)
	s.answer(Publish)
	s.report(a, mounted)
	s.observe(task, taskstate.Running)
	s.wantWaits()
	return task
}

func TestASingleVolumeMovesOnlyAfterItsNodeAndItsDriverHaveConfirmed(t *testing.T) {
	s := newSwarm(t)
	task := s.runOnA(s.db)
	s.place(s.db, b)
	s.advance()
	s.wantWaits(InUse)
	s.shutDown(task)
	s.advance()
	s.wantWaits(StoppingTask)
	s.observe(task, taskstate.Shutdown)
	s.report(a) // of the state ATTACHED, in which the node may mount again
	s.advance()
	s.wantWaits(NodeConfirmation)
	s.report(a, mounted, func(r *modelv1.ClusterVolumeReport) { r.Fault = "busy" })
	s.advance()
	s.wantWaits(NodeFault)
	s.report(a)
	s.wantState(b, 0)
	s.answer(Unpublish)
	s.wantState(b, volumespec.Attaching)
}

func TestAnAttachmentStaysWhileATaskOfItsNodeMayUseIt(t *testing.T) {
	for name, tt := range map[string]struct {
		after func(s *swarm, task id.ID)
		want  modelv1.VolumeAttachmentState
	}{
		"a held successor":           {func(s *swarm, task id.ID) { s.place(s.db, a, held); s.end(task) }, volumespec.Attached},
		"a held successor elsewhere": {func(s *swarm, task id.ID) { s.place(s.db, b, held); s.end(task) }, volumespec.Detaching},
		"a restart delay":            {func(s *swarm, task id.ID) { s.observe(task, taskstate.Failed) }, volumespec.Attached},
		"no restart":                 {func(s *swarm, task id.ID) { s.observe(task, taskstate.Complete) }, volumespec.Detaching},
		"a restart delay, and a user elsewhere": {func(s *swarm, task id.ID) {
			s.observe(task, taskstate.Failed)
			s.place(s.web, b)
		}, volumespec.Detaching},
		"a restart delay, and a shutdown": {func(s *swarm, task id.ID) {
			s.observe(task, taskstate.Failed)
			s.setStatus(a, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, Farewell: modelv1.Farewell_FAREWELL_HOST_DOWN})
		}, volumespec.Detaching},
		"a lost task that is still meant to run": {func(s *swarm, _ id.ID) { s.lose(a) }, volumespec.Attached},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t)
			tt.after(s, s.runOnA(s.db))
			s.advance()
			s.wantState(a, tt.want)
		})
	}
}

func TestAHeldTaskAndANodeWithoutAPluginGetNoAttachment(t *testing.T) {
	s := newSwarm(t, multi)
	s.place(s.db, a, held)
	s.place(s.db, c)
	s.answer(Create)
	s.wantState(a, 0)
	s.wantState(c, 0)
	s.wantWaits(NoNodePlugin)
}

func TestAnAttachmentThatWasNeverUsedEndsWithoutItsNodeAndIgnoresALateAnswer(t *testing.T) {
	s := newSwarm(t)
	task := s.place(s.db, a)
	s.answer(Create)
	s.report(a)
	late := s.advance(Publish)[0]
	s.lose(a)
	s.shutDown(task)
	s.advance(Unpublish)
	s.write(func(tx *store.Tx) error { return Record(tx, late, Result{}) })
	s.answer(Unpublish)
	s.wantWaits()
}

func TestAVolumeWithFailoverLeavesALostNodeWhenItsLeaseHasEnded(t *testing.T) {
	s := newSwarm(t, failover)
	s.endLease(a) // before the task, so it proves nothing
	s.shutDown(s.runOnA(s.db))
	s.lose(a)
	s.advance()
	s.wantWaits(Failover)
	s.endLease(a)
	s.answer(Unpublish)
}

func TestALostWriterThatNoLeaseCoversNeedsAnOperator(t *testing.T) {
	plain, notExclusive := newSwarm(t), newSwarm(t, failover)
	for s, service := range map[*swarm]id.ID{plain: plain.db, notExclusive: notExclusive.web} {
		s.shutDown(s.runOnA(service))
		s.lose(a)
		s.endLease(a)
		s.advance()
		s.wantWaits(LostNode)
		s.edit(func(v *modelv1.ClusterVolume) { v.Attachments[0].HostOff = true })
		s.answer(Unpublish)
	}
}

func TestOnlyACompleteShutdownWithoutAMountFreesAVolume(t *testing.T) {
	for _, missing := range []string{"", "end of the task", "unmount", "farewell"} {
		s := newSwarm(t)
		task := s.runOnA(s.db)
		if s.shutDown(task); missing != "end of the task" {
			s.observe(task, taskstate.Orphaned)
		}
		if missing != "unmount" {
			s.report(a)
		}
		if s.lose(a); missing != "farewell" {
			s.setStatus(a, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, Farewell: modelv1.Farewell_FAREWELL_HOST_DOWN})
		}
		if missing == "" {
			s.advance(Unpublish)
			continue
		}
		s.advance()
		s.wantWaits(LostNode)
	}
}

func TestANodeWithAStaleMountDoesNotGetTheVolume(t *testing.T) {
	s := newSwarm(t)
	s.place(s.db, a)
	s.answer(Create)
	for _, stale := range []func(*modelv1.ClusterVolumeReport){mounted, underOtherID} {
		s.report(a, stale)
		s.advance()
	}
	s.report(a)
	s.advance(Publish)
}

func TestARestoredAttachmentIsVerifiedByItsMountInTheNewHistory(t *testing.T) {
	s := newSwarm(t)
	task := s.runOnA(s.web)
	s.restore()
	s.advance()
	s.wantWaits(Unverified)
	s.report(b, mounted, underOtherID)
	s.report(a, mounted)
	s.advance()
	s.wantWaits(Unverified, NodeConfirmation, NodeConfirmation)
	s.report(b)
	s.advance()
	s.wantWaits()

	// The end of the former leases does not take the disk from a healthy node.
	s.edit(failover)
	s.endLease(id.ID{})
	s.end(task)
	s.advance()
	s.wantWaits(NodeConfirmation)
}

func TestARestoredVolumeWithoutAMountIsDetachedFromAllNodes(t *testing.T) {
	for name, last := range map[string]func(*swarm){
		"the last node reports": func(s *swarm) { s.report(a) },
		"the last node is off":  func(s *swarm) { s.edit(func(v *modelv1.ClusterVolume) { v.SilentHostsOff = true }) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t)
			s.end(s.runOnA(s.db))
			s.restore()
			s.report(b)
			s.report(c)
			s.advance()
			if got := Waits(s.Snapshot(), s.volume())[0].Silent; !slices.Equal(got, []id.ID{a}) {
				t.Errorf("silent nodes = %v, want a", got)
			}
			last(s)
			if got := s.advance(UnpublishAll)[0].DriverNodeIDs; !slices.Equal(got, []string{"a", "b"}) {
				t.Errorf("the call is for %q, want a and b", got)
			}
			s.wantState(a, volumespec.Detaching)
			s.answer(UnpublishAll)
			s.wantState(a, 0)
			s.wantWaits()
		})
	}
}

// The volume can have got failover after the backup.
func TestAfterARestoreTheMountOfAnExclusiveWriterProvesNothing(t *testing.T) {
	s := newSwarm(t)
	task := s.runOnA(s.db)
	s.restore()
	s.report(a, mounted)
	s.advance()
	s.wantState(a, volumespec.Attached) // the task gets its grace period
	s.end(task)
	s.advance()
	s.wantState(a, 0)
	s.wantWaits(Unverified, NodeConfirmation)
}

func TestARestoredMultiVolumeIsPublishedAgainUnderItsMount(t *testing.T) {
	s := newSwarm(t, multi)
	s.runOnA(s.web)
	s.restore()
	s.advance()
	s.report(a, mounted, func(r *modelv1.ClusterVolumeReport) { r.State = volumespec.Attached })
	s.answer(Publish)
	s.wantWaits()
}

func TestARestoreDeletesNoData(t *testing.T) {
	s := newSwarm(t, multi)
	s.answer(Create)
	s.edit(removing)
	s.advance(Delete)
	s.restore()
	s.advance()
}

func TestTheRemovalOfAnUnconfirmedAdoptionMakesNoCall(t *testing.T) {
	s := newSwarm(t, adopted, removing)
	if s.advance(); s.volume() != nil {
		t.Errorf("the record remains: %v", s.volume())
	}
}

func TestAConfirmationOfSilentHostsDoesNotCoverAWriterThatIsLostLater(t *testing.T) {
	s := newSwarm(t)
	s.runOnA(s.web)
	s.restore()
	s.report(b, mounted, underOtherID)
	s.report(a, mounted)
	s.edit(func(v *modelv1.ClusterVolume) { v.SilentHostsOff = true })
	s.advance()
	s.lose(a)
	s.report(b)
	s.advance()
	s.wantWaits(LostNode)
}

// shareHost gives b the driver's id of a, as if that host had joined again.
func (s *swarm) shareHost() {
	d := proto.CloneOf(s.Snapshot().Node(b).GetDescription())
	d.CsiNodes[0].NodeId = "a"
	s.write(func(tx *store.Tx) error { return tx.NodeSeen(&logv1.NodeObservation{Node: b[:], Description: d}) })
}

func TestOnlyTheLastAttachmentOfAHostEndsWithACall(t *testing.T) {
	s := newSwarm(t, multi)
	s.shareHost()
	first, second := s.runOnA(s.web), s.place(s.web, b)
	s.advance()
	s.report(b)
	s.answer(Publish)
	s.report(b, mounted)
	s.end(first)
	s.advance()
	s.report(a)
	s.advance()
	s.wantState(a, 0)
	s.end(second)
	s.advance()
	s.report(b)
	s.answer(Unpublish)
}

func TestNoAttachmentBeginsDuringADetachFromTheSameHost(t *testing.T) {
	s := newSwarm(t, multi)
	s.shareHost()
	s.end(s.runOnA(s.web))
	s.advance()
	s.report(a)
	s.place(s.web, b)
	s.advance(Unpublish)
	s.wantState(b, 0)
	s.answer(Unpublish)
	s.wantState(b, volumespec.Attaching)
}
