package volumes_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/reap"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// runBeforePin starts the service db on dev03 and then pins its volume there, so its task has no pinned volume.
func (w pinWorld) runBeforePin() {
	w.Helper()
	others := func(a modelv1.Availability) { w.SetAvailability("dev01", a); w.SetAvailability("dev02", a) }
	others(modelv1.Availability_AVAILABILITY_PAUSE)
	w.Create(plainService("data", 1))
	w.wantPlaces("dev03")
	others(modelv1.Availability_AVAILABILITY_ACTIVE)
	w.pin("data")
}

// reportData lets node n report that it has the pinned volume data.
func (w pinWorld) reportData(n byte) {
	w.Helper()
	d := proto.CloneOf(w.Snapshot().Node(num(n)).GetDescription())
	d.Volumes = map[string][]byte{"data": w.Snapshot().VolumeByName("data").GetId()}
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(n).Bytes(), Description: d}}})
}

// moveData moves the volume data to dev02.
func (w pinWorld) moveData() error {
	w.SetCallNode(func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
		if progress, ok := resp.(*dispatchv1.ReceiveVolumeResponse); ok {
			progress.Done = true
		}
		return w.nodes.Call(ctx, node, kind, req, resp)
	})
	_, err := w.MoveVolume(w.Ctx(), &controlv1.MoveVolumeRequest{RequestId: newRequestID(), Ref: "data", Node: "dev02"})
	if err == nil {
		w.reportData(2)
	}
	return err
}

// rejectTasks replaces the task of db with more rejected ones than the history has room for.
func (w pinWorld) rejectTasks() {
	w.Helper()
	if err := w.Update("db", func(req *controlv1.UpdateServiceRequest) { req.Template.Force++ }); err != nil {
		w.Fatal(err)
	}
	for range 3 * reap.DefaultHistory {
		w.Settle(swarmtest.Ends(taskstate.Rejected, "no such image"))
		w.Pass(10 * time.Minute)
	}
}

func TestAMoveLeavesNoServiceBehindThatRanBeforeThePin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.runBeforePin()
		w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_DRAIN)
		w.wantPlaces("pending")
		err := w.moveData()
		w.wantPlaces("pending")
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "service db has used it since before its pin", "ctl service scale db=0")
		w.scale(0)
		if err := w.moveData(); err != nil {
			t.Fatal(err)
		}
		w.scale(1)
		w.wantPlaces("dev02*")
	})
}

func TestAServiceThatRanBeforeThePinFollowsItsHostToANewNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.runBeforePin()
		w.MarkDown(3, w.Snapshot().Now().UnixNano())
		w.wantPlaces("dev03?")
		w.Node(4, modelv1.Role_ROLE_WORKER)
		w.reportData(4)
		w.wantPlaces("dev04*")
	})
}

func TestTasksWithoutAContainerDoNotHideWhereTheDataIs(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(pinWorld){
		"own data": func(w pinWorld) {
			w.Create(plainService("data", 1, "node.hostname==dev01"))
			w.wantPlaces("dev01")
			w.pin("data")
			w.rejectTasks()
			w.restart()
			w.wantPlaces("dev01")
		},
		"data that an update pins": func(w pinWorld) {
			w.Create(plainService("data", 1, "node.hostname==dev02"))
			w.wantPlaces("dev02")
			w.rejectTasks()
			w.change(func(req *controlv1.UpdateServiceRequest) { req.Template = pinnedService("db", "data").GetTemplate() })
			w.wantPlaces("dev02*")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newPinWorld(t)
				run(w)
				w.Pass(time.Hour)
				w.Settle(nil)
				kept := 0
				for range w.Snapshot().Tasks() {
					kept++
				}
				if kept != reap.DefaultHistory {
					t.Errorf("%d tasks are kept after a new one has run, want %d", kept, reap.DefaultHistory)
				}
			})
		})
	}
}

func TestAServiceWaitsForAVolumeWhoseNodeWasRemoved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.pin("data")
		w.createOld(plainService("data", 1))
		w.wantPlaces("dev03*")
		if _, err := w.ReportCompromised("dev03", true); err != nil {
			t.Fatal(err)
		}
		w.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindMember, Key: store.MemberKey(3)}}})
		w.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindNode, Key: num(3).Bytes()}}})
		w.wantPlaces("pending")
		if _, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: newRequestID(), Ref: "data"}); err != nil {
			t.Fatal(err)
		}
		w.wantPlaces("dev01")
	})
}
