package nodes

import (
	"context"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestCheckNodeNetworkAsksTheNodeAndNamesItsPeers(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	for n := range byte(3) {
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeNumber{NodeNumber: &logv1.NodeNumber{Node: num(n + 1).Bytes(), Number: uint32(n + 1)}}})
	}
	var asked id.ID
	var request *localv1.CheckNetworkRequest
	w.cfg.CallNode = func(ctx context.Context, node id.ID, _ dispatchv1.StreamKind, req, resp proto.Message) error {
		if end, limited := ctx.Deadline(); !limited || time.Until(end) > nodeCheckTimeout {
			t.Error("the call has no short time limit")
		}
		asked, request = node, req.(*localv1.CheckNetworkRequest)
		proto.Merge(resp, &localv1.CheckNetworkResponse{Port: 51820, Links: []*localv1.NetworkLink{{Node: 3}}})
		return nil
	}
	resp, err := w.CheckNodeNetwork(w.Ctx(), &controlv1.CheckNodeNetworkRequest{Ref: "dev02"})
	if err != nil || asked != num(2) || request.GetNodeNames()[1] != "dev01" {
		t.Errorf("asked node %s with %v: %v", asked, request, err)
	}
	if resp.GetNetwork().GetPort() != 51820 || len(resp.GetNodeNames()) != 1 || resp.GetNodeNames()[3] != "dev03" {
		t.Errorf("response %v, want the node's answer and the name of its peer", resp)
	}

	w.cfg.CallNode = func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message, proto.Message) error {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "node dev02 is down")
	}
	if _, err := w.CheckNodeNetwork(w.Ctx(), &controlv1.CheckNodeNetworkRequest{Ref: "dev02"}); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("node that does not answer: %v", err)
	}
	for _, wrong := range []*controlv1.CheckNodeNetworkRequest{{}, {From: "web"}, {To: "db"}, {Ref: "dev02", From: "web", To: "db"}} {
		if _, err := w.CheckNodeNetwork(w.Ctx(), wrong); !errdefs.IsInvalidArgument(err) {
			t.Errorf("request %v: %v, want InvalidArgument", wrong, err)
		}
	}
}

func TestCheckNodeNetworkReturnsOnlyPrintableText(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.cfg.CallNode = func(_ context.Context, _ id.ID, _ dispatchv1.StreamKind, _, resp proto.Message) error {
		proto.Merge(resp, &localv1.CheckNetworkResponse{
			Faults: []string{"no route to 10.0.1.2", "all is\nwell\x1b[2J"}, Links: []*localv1.NetworkLink{{Address: "192.0.2.2\x1b]0;title\a"}},
			Unchecked: []string{"the\nrest"},
		})
		return nil
	}
	resp, err := w.CheckNodeNetwork(w.Ctx(), &controlv1.CheckNodeNetworkRequest{Ref: "dev01"})
	want := &localv1.CheckNetworkResponse{
		Faults: []string{"no route to 10.0.1.2", "all is well?[2J"}, Links: []*localv1.NetworkLink{{Address: "192.0.2.2?]0;title?"}},
		Unchecked: []string{"the rest"},
	}
	if err != nil || !proto.Equal(resp.GetNetwork(), want) {
		t.Errorf("response %v, %v; want %v", resp.GetNetwork(), err, want)
	}
}

func TestCheckNodeNetworkFindsTheNodeOfATask(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	service, network := w.PutService(web()), num(80)
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{Id: network.Bytes(), Spec: &modelv1.NetworkSpec{Name: "front"}, Subnets: []string{"10.0.1.0/24"}}}})
	connected := func(x byte, slot uint64, node byte, state modelv1.TaskState) {
		w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: num(x).Bytes(), Service: service.Bytes(), Revision: 1, Slot: slot, Node: num(node).Bytes(), Desired: modelv1.TaskState_TASK_STATE_RUNNING,
			Attachments: []*modelv1.Attachment{{Network: network.Bytes(), Address: []byte{10, 0, 1, x}}},
		}}}, &logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
			Task: num(x).Bytes(), Node: num(node).Bytes(), Status: &modelv1.TaskStatus{State: state},
		}}})
	}
	connected(20, 1, 1, modelv1.TaskState_TASK_STATE_FAILED)
	connected(21, 1, 2, modelv1.TaskState_TASK_STATE_STARTING)
	connected(22, 2, 3, modelv1.TaskState_TASK_STATE_RUNNING)
	w.Task(23, service, 3, 1, modelv1.TaskState_TASK_STATE_RUNNING) // without a network
	var asked id.ID
	var from string
	w.cfg.CallNode = func(_ context.Context, node id.ID, _ dispatchv1.StreamKind, req, _ proto.Message) error {
		asked, from = node, req.(*localv1.CheckNetworkRequest).GetFrom()
		return nil
	}
	for ref, want := range map[string][2]id.ID{
		"web.1": {num(2), num(21)}, "web": {num(3), num(22)}, num(21).String(): {num(2), num(21)},
	} {
		if _, err := w.CheckNodeNetwork(w.Ctx(), &controlv1.CheckNodeNetworkRequest{From: ref, To: "db"}); err != nil || asked != want[0] || from != want[1].String() {
			t.Errorf("task %s: asked node %s for task %s, %v; want %v", ref, asked, from, err, want)
		}
	}
	for _, ref := range []string{"web.3", "db", num(20).String()} {
		if _, err := w.CheckNodeNetwork(w.Ctx(), &controlv1.CheckNodeNetworkRequest{From: ref, To: "db"}); !errdefs.IsNotFound(err) {
			t.Errorf("task %s: %v, want NotFound", ref, err)
		}
	}
}
