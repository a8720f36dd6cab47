package volumes_test

import (
	"context"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A moveWorld is a swarm whose nodes copy a volume without data. dev01 has the volume db, and the stopped
// service sql uses it.
type moveWorld struct {
	*world
	nodes swarmtest.NodeVolumes
	// sendErr and receiveErr are the answers of the nodes to further requests.
	sendErr, receiveErr error
	// requests is the number of requests until the copy is complete.
	requests int
	moves    [][]byte // ids of the transfers, in the order of their first requests
	sending  bool     // dev01 keeps others from the volume
	beside   func()   // runs during each request to receive
}

func newMoveWorld(t *testing.T) *moveWorld {
	t.Helper()
	w := &moveWorld{nodes: swarmtest.NodeVolumes{1: {{Name: "db", Id: num(90).Bytes(), Tasks: [][]byte{num(91).Bytes()}}}, 2: nil, 3: nil}, requests: 1, beside: func() {}}
	w.world = volumeWorld(t, w.nodes)
	w.SetCallNode(w.call)
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(90).Bytes(), Name: "db", Node: num(1).Bytes(), Used: true}}},
		&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(1).Bytes(), Description: &modelv1.NodeDescription{
			Hostname: "dev01", FeatureLevel: featurelevel.Floor, Volumes: map[string][]byte{"db": num(90).Bytes()}}}}})
	created, err := w.CreateService(w.Ctx(), pinnedService("sql", "db"))
	if err != nil {
		t.Fatal(err)
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
		Id: num(91).Bytes(), Service: created.GetId(), Revision: 1, Slot: 1, Node: num(1).Bytes(), Desired: taskstate.Running}}})
	w.report(taskstate.Shutdown)
	return w
}

func (w *moveWorld) report(state modelv1.TaskState) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: num(91).Bytes(), Node: num(1).Bytes(), Status: &modelv1.TaskStatus{State: state}}}})
}

func (w *moveWorld) call(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
	switch req := req.(type) {
	case *dispatchv1.SendVolumeRequest:
		if node != num(1) || !req.GetEnd() && (string(req.GetTo().GetNode()) != string(num(2).Bytes()) || len(req.GetEnded()) != 1) {
			w.Errorf("node %s sends the volume: %v", node, req)
		}
		w.sending = !req.GetEnd()
		resp.(*dispatchv1.SendVolumeResponse).Port = 7
		return w.sendErr
	case *dispatchv1.ReceiveVolumeRequest:
		return w.receive(node, req, resp.(*dispatchv1.ReceiveVolumeResponse))
	case *dispatchv1.RemoveVolumeRequest:
		if all := w.nodes[node[15]]; len(all) != 1 || string(all[0].GetCopy()) != string(req.GetCopy()) || w.sending {
			w.Errorf("node %s removes copy %x of %v", node, req.GetCopy(), all)
		}
	}
	return w.nodes.Call(ctx, node, kind, req, resp)
}

func (w *moveWorld) receive(node id.ID, req *dispatchv1.ReceiveVolumeRequest, resp *dispatchv1.ReceiveVolumeResponse) error {
	if node != num(2) || string(req.GetFrom().GetNode()) != string(num(1).Bytes()) || req.GetPort() != 7 {
		w.Errorf("node %s receives the volume: %v", node, req)
	}
	if len(w.moves) == 0 || string(w.moves[len(w.moves)-1]) != string(req.GetMove()) {
		w.moves = append(w.moves, req.GetMove())
	}
	w.beside()
	if w.receiveErr != nil {
		return w.receiveErr
	}
	if w.requests--; w.requests == 0 {
		w.nodes[2] = append(w.nodes[2], &modelv1.NodeVolume{Name: "db", Id: req.GetVolume().GetId(), Copy: req.GetMove()})
		resp.Done = true
	}
	return nil
}

// endMove ends the current move at a log time, as after a lost command.
func (w *moveWorld) endMove(until int64) {
	w.Helper()
	v := proto.CloneOf(w.Snapshot().VolumeByName("db"))
	v.Move.Until = until
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: v}})
}

func (w *moveWorld) removeFrom(node string) error {
	_, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: node + "/db"})
	return err
}

func (w *moveWorld) move(request []byte, to string) (*controlv1.MoveVolumeResponse, error) {
	return w.MoveVolume(w.Ctx(), &controlv1.MoveVolumeRequest{RequestId: request, Ref: "db", Node: to})
}

// wantAt fails the test unless the volume is pinned to a node, no command moves it, and only this node has
// its data.
func (w *moveWorld) wantAt(n byte) {
	w.Helper()
	v := w.Snapshot().VolumeByName("db")
	if swarmtest.ID(v.GetNode()) != num(n) || v.GetMove() != nil {
		w.Errorf("volume %v, want it on node %d without a move", v, n)
	}
	for other, volumes := range w.nodes {
		if (len(volumes) == 1) != (other == n) {
			w.Errorf("node %d has %v, want the data only on node %d", other, volumes, n)
		}
	}
}

func TestAMoveEndsWithTheVolumeOnTheOtherNode(t *testing.T) {
	t.Parallel()
	w := newMoveWorld(t)
	w.requests = 3
	request := newRequestID()
	for i := range 3 {
		if i > 0 {
			_, err := w.move(newRequestID(), "dev03")
			w.WantRefusal(err, errdefs.IsFailedPrecondition, "volume db is being moved to node dev02", "wait for the other command")
		}
		if resp, err := w.move(request, "dev02"); err != nil || resp.GetDone() != (i == 2) || len(resp.GetWarnings()) > 0 {
			t.Fatalf("request %d: %v, %v", i, resp, err)
		}
	}
	w.wantAt(2)
	if len(w.moves) != 1 {
		t.Errorf("the data was copied %d times, want once", len(w.moves))
	}
	if resp, err := w.move(request, "dev02"); err != nil || !resp.GetDone() {
		t.Errorf("a repeated request: %v, %v, want done", resp, err)
	}
	_, err := w.move(newRequestID(), "dev02")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "volume db is already on node dev02", "")
}

func TestAFailedMoveChangesNothing(t *testing.T) {
	t.Parallel()
	full, pipe := rpc.Errorf(errdefs.ErrAborted, "no space left on device"), rpc.Errorf(errdefs.ErrAborted, "x is a pipe")
	for _, tt := range []struct {
		sendErr error // after the other node has failed
		want    string
	}{
		{nil, "move volume db from node dev01 to node dev02: no space left on device"},
		{pipe, "move volume db from node dev01 to node dev02: x is a pipe"},
	} {
		w := newMoveWorld(t)
		w.receiveErr, w.beside = full, func() { w.sendErr = tt.sendErr }
		_, err := w.move(newRequestID(), "dev02")
		w.WantRefusal(err, errdefs.IsFailedPrecondition, tt.want, "the volume is unchanged on node dev01")
		w.wantAt(1)
		if w.sending {
			t.Error("the old node still keeps others from the volume")
		}
	}
}

// TestAMoveContinuesAfterAnElection: the new leader reaches the nodes only after a moment.
func TestAMoveContinuesAfterAnElection(t *testing.T) {
	t.Parallel()
	silent := rpc.Errorf(errdefs.ErrFailedPrecondition, "node dev02 has not answered in time")
	w := newMoveWorld(t)
	w.requests = 2
	request := newRequestID()
	for i, tt := range []struct{ send, receive error }{{}, {send: silent}, {receive: silent}, {}} {
		w.sendErr, w.receiveErr = tt.send, tt.receive
		if resp, err := w.move(request, "dev02"); err != nil || resp.GetDone() != (i == 3) {
			t.Fatalf("request %d: %v, %v", i, resp, err)
		}
	}
	w.wantAt(2)
	if len(w.moves) != 1 {
		t.Errorf("the data was copied %d times, want once", len(w.moves))
	}

	w = newMoveWorld(t)
	w.requests = 2
	if _, err := w.move(request, "dev02"); err != nil {
		t.Fatal(err)
	}
	w.receiveErr = silent
	w.endMove(1) // the node stays silent
	_, err := w.move(request, "dev02")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "node dev02 has not answered in time", "")
	w.wantAt(1)
}

// TestTheNextLeaderDeletesTheOriginal: the answer to the last request was lost with the leader.
func TestTheNextLeaderDeletesTheOriginal(t *testing.T) {
	t.Parallel()
	w := newMoveWorld(t)
	original := w.nodes[1]
	w.beside = func() { delete(w.nodes, 1) } // it does not answer
	request := newRequestID()
	resp, err := w.move(request, "dev02")
	if err != nil || !resp.GetDone() || len(resp.GetWarnings()) != 1 || !strings.Contains(resp.GetWarnings()[0], "node dev01 still has the old data") {
		t.Fatalf("%v, %v, want a warning", resp, err)
	}
	w.nodes[1] = original
	if resp, err := w.move(request, "dev02"); err != nil || !resp.GetDone() || len(resp.GetWarnings()) > 0 {
		t.Errorf("the repeated request: %v, %v", resp, err)
	}
	w.wantAt(2)
}

func TestAMoveLeavesACopyWithTheSameIDOnAThirdNode(t *testing.T) {
	t.Parallel()
	w := newMoveWorld(t)
	v := proto.CloneOf(w.Snapshot().VolumeByName("db")) // an operator has chosen the leftover on dev01 in place of the data on dev03
	v.Replacement = &modelv1.VolumeReplacement{Source: "db", FormerNode: num(3).Bytes(), Renamed: true, Chosen: true}
	w.nodes[3] = []*modelv1.NodeVolume{{Name: "db", Id: v.GetId()}}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: v}},
		&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(3).Bytes(), Description: &modelv1.NodeDescription{
			Hostname: "dev03", FeatureLevel: featurelevel.Floor, Volumes: map[string][]byte{"db": v.GetId()}}}}})
	request := newRequestID()
	for range 2 { // the second attempt stands for a lost answer
		if resp, err := w.move(request, "dev02"); err != nil || !resp.GetDone() || len(w.nodes[1]) != 0 || len(w.nodes[3]) != 1 {
			t.Fatalf("got %v, %v and the copies %v; want only the original deleted", resp, err, w.nodes)
		}
	}
}

func TestNoCopyIsRemovedDuringAMove(t *testing.T) {
	t.Parallel()
	w := newMoveWorld(t)
	w.requests = 2
	if _, err := w.move(newRequestID(), "dev02"); err != nil {
		t.Fatal(err)
	}
	w.nodes[2] = []*modelv1.NodeVolume{{Name: "db", Id: num(90).Bytes(), Copy: w.moves[0]}}
	w.WantRefusal(w.removeFrom("dev02"), errdefs.IsFailedPrecondition, "volume db is being moved to node dev02", "")
	w.removeService("sql")
	w.WantRefusal(w.removeFrom("dev01"), errdefs.IsFailedPrecondition, "volume db is being moved to node dev02", "")
	w.endMove(1) // the command was lost
	w.sending = false
	if err := w.removeFrom("dev02"); err != nil {
		t.Fatal(err)
	}
	w.wantAt(1)
}

// removeService removes a service whose tasks have ended.
func (w *moveWorld) removeService(name string) {
	w.Helper()
	if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: name}); err != nil {
		w.Fatal(err)
	}
}

// TestAnInterruptedMoveStartsAgain: a task had the volume meanwhile, so the copy is old.
func TestAnInterruptedMoveStartsAgain(t *testing.T) {
	t.Parallel()
	w := newMoveWorld(t)
	interrupt := func() { // as the store does when it gives the volume to a task after the end of the move
		v := proto.CloneOf(w.Snapshot().VolumeByName("db"))
		v.Move = nil
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: v}})
	}
	w.beside = interrupt
	_, err := w.move(newRequestID(), "dev02")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "the move of volume db was interrupted", "ctl volume rm dev02/db")
	w.sending = false
	if err := w.removeFrom("dev02"); err != nil {
		t.Fatal(err)
	}
	w.wantAt(1)

	w.beside, w.requests = func() {}, 3
	request := newRequestID()
	for i := range 3 {
		if _, err := w.move(request, "dev02"); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			interrupt()
		}
	}
	if len(w.moves) != 3 {
		t.Errorf("%d copies, want a new one after each interruption", len(w.moves))
	}
	w.wantAt(2)
}

func TestOnlyAnUnusedPinnedVolumeMoves(t *testing.T) {
	t.Parallel()
	w := newMoveWorld(t)
	for _, tt := range []struct{ volume, to, want, hint string }{
		{"none", "dev02", "volume none not found among the pinned volumes", "ctl volume ls"},
		{"db", "dev09", "node dev09 not found", ""},
		{"db", "", "a node must be named", ""},
		{"db", "dev01", "volume db is already on node dev01", ""},
	} {
		_, err := w.MoveVolume(w.Ctx(), &controlv1.MoveVolumeRequest{RequestId: newRequestID(), Ref: tt.volume, Node: tt.to})
		if err == nil || !strings.Contains(err.Error(), tt.want) || !strings.Contains(rpc.HintOf(err), tt.hint) {
			t.Errorf("move %s to %q: %v (%s), want %q", tt.volume, tt.to, err, rpc.HintOf(err), tt.want)
		}
	}

	// A service without the pin uses the same directory.
	other := pinnedService("backup", "db")
	other.Template.Container.Mounts[0].VolumeOptions = nil
	created, err := w.CreateService(w.Ctx(), other)
	if err != nil {
		t.Fatal(err)
	}
	w.Task(92, swarmtest.ID(created.GetId()), 1, 1, taskstate.Running)
	w.nodes[1][0].Tasks = append(w.nodes[1][0].Tasks, num(92).Bytes())
	_, err = w.move(newRequestID(), "dev02")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "volume db is in use by task", "ctl service scale backup=0")
	w.wantAt(1)
}

func TestAMoveWaitsForATaskThatIsMeantToStop(t *testing.T) {
	t.Parallel()
	w, request := newMoveWorld(t), newRequestID()
	w.Task(92, swarmtest.ID(w.View("sql").GetService().GetId()), 1, 1, taskstate.Running)
	_, err := w.move(request, "dev02")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "volume db is in use by task", "ctl service scale sql=0")
	if err := w.Update("sql", func(req *controlv1.UpdateServiceRequest) {
		req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{}}
	}); err != nil {
		t.Fatal(err)
	}
	want := "task " + num(92).Short() + " of service sql to stop"
	if resp, err := w.move(request, "dev02"); err != nil || resp.GetDone() || strings.Join(resp.GetWarnings(), "") != want {
		t.Fatalf("while the task stops: %v, %v, want to wait for %s", resp, err, want)
	}
	w.wantAt(1)
	w.MarkDown(1, 1)
	_, err = w.move(request, "dev02")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "its node dev01 is down", "")
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(1).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY}}}},
		&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: num(92).Bytes(), Node: num(1).Bytes(), Status: &modelv1.TaskStatus{State: taskstate.Shutdown}}}})
	if resp, err := w.move(request, "dev02"); err != nil || !resp.GetDone() {
		t.Fatalf("after the task has stopped: %v, %v, want done", resp, err)
	}
	w.wantAt(2)
}

func TestAMoveOntoAnOldCopyNamesItsRemoval(t *testing.T) {
	t.Parallel()
	w := newMoveWorld(t)
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(2).Bytes(), Description: &modelv1.NodeDescription{
		Hostname: "dev02", FeatureLevel: featurelevel.Floor, Volumes: map[string][]byte{"db": num(80).Bytes()}}}}})
	w.receiveErr = rpc.Errorf(errdefs.ErrAborted, "the node already has another volume db")
	_, err := w.move(newRequestID(), "dev02")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "already has another volume db", "ctl volume rm dev02/db")
}
