package control

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/parts"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestATaskIsListedWithItsNodeAndUnknownTime(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	x := w.Create(web())
	w.Task(100, x, 1, 2, taskstate.Running)
	w.Task(101, x, 2, 2, taskstate.Failed)
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: num(2).Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev02", Address: "192.0.2.2"},
	}}})
	w.MarkDown(2, 77)
	resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
	if err != nil || len(resp.GetTasks()) != 2 || resp.GetNow() < w.snapshot().LogTime().UnixNano() {
		t.Fatalf("ListTasks = %v, %v; want 2 tasks", resp, err)
	}
	v := resp.GetTasks()[0]
	if v.GetServiceName() != "web" || v.GetNodeName() != "dev02" || v.GetImage() != "docker.io/library/alpine:latest" || v.GetUnknownSince() != 77 {
		t.Errorf("task = %v, want service, node and image, unknown since 77", v)
	}
	if got := resp.GetTasks()[0].GetNodeAddress(); got != "192.0.2.2" {
		t.Errorf("the node has the address %q, want 192.0.2.2", got)
	}
	if got := resp.GetTasks()[1].GetUnknownSince(); got != 0 {
		t.Errorf("an ended task is unknown since %d, want 0", got)
	}
}

func TestTasksAreFiltered(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	x := w.Create(web())
	other := web()
	other.Spec.Name, other.Template.Container.Labels = "db", map[string]string{"tier": "data"}
	y := w.Create(other)
	w.Task(100, x, 1, 1, taskstate.Running)
	w.Task(101, x, 2, 2, taskstate.Running)
	w.Task(102, y, 1, 2, taskstate.Running)
	w.Task(103, y, 2, 2, taskstate.Failed) // its desired state stays RUNNING, but lists show SHUTDOWN
	w.Do(&logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: num(101).Bytes(), Desired: taskstate.Shutdown}}})
	for _, tt := range []struct {
		name   string
		filter *controlv1.Filter
		want   []byte
	}{
		{"nothing", nil, []byte{100, 101, 102, 103}},
		{"service", &controlv1.Filter{Services: []string{"web", "web"}}, []byte{100, 101}},
		{"node", &controlv1.Filter{Nodes: []string{"dev02"}}, []byte{101, 102, 103}},
		{"self", &controlv1.Filter{Nodes: []string{"self"}}, []byte{100}},
		{"both", &controlv1.Filter{Services: []string{"web"}, Nodes: []string{"dev02"}}, []byte{101}},
		{"running", &controlv1.Filter{Desired: []modelv1.TaskState{taskstate.Running}}, []byte{100, 102}},
		{"shutdown", &controlv1.Filter{Desired: []modelv1.TaskState{taskstate.Shutdown}}, []byte{101, 103}},
		{"name", &controlv1.Filter{Names: []string{"web.2"}}, []byte{101}},
		{"id", &controlv1.Filter{Ids: []string{num(102).String()}}, []byte{102}},
		{"label", &controlv1.Filter{Labels: []string{"tier"}}, []byte{102, 103}},
	} {
		resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Filter: tt.filter})
		var got []byte
		for _, v := range resp.GetTasks() {
			got = append(got, v.GetTask().GetId()[15])
		}
		if slices.Sort(got); err != nil || !slices.Equal(got, tt.want) {
			t.Errorf("filter by %s: got tasks %v, error %v; want %v", tt.name, got, err, tt.want)
		}
	}
	_, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Nodes: []string{"dev09"}}})
	w.WantRefusal(err, errdefs.IsNotFound, "node dev09 not found", "")
}

// stream is the server side of a watch. The test receives its messages from sent.
type stream struct {
	grpc.ServerStream
	ctx  context.Context //nolint:containedctx // grpc.ServerStream needs it
	sent chan *controlv1.WatchServiceResponse
}

func (s *stream) Context() context.Context { return s.ctx }

func (s *stream) Send(m *controlv1.WatchServiceResponse) error {
	select {
	case s.sent <- m:
		return nil
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

// TestAWatchSendsManyTasksInParts, of the whole list and of changes, and in one message to
// a caller that knows no parts.
func TestAWatchSendsManyTasksInParts(t *testing.T) {
	t.Parallel()
	reason := strings.Repeat("x", parts.Bytes/4)
	resp := &controlv1.WatchServiceResponse{Index: 7, Service: &controlv1.ServiceView{Running: 9}, Gone: [][]byte{{1}}}
	for i := range byte(9) {
		resp.Tasks = append(resp.Tasks, &controlv1.TaskView{Task: &modelv1.Task{Id: []byte{i}, Reason: reason}})
	}
	for _, complete := range []bool{true, false} {
		for _, inParts := range []bool{true, false} {
			resp := proto.CloneOf(resp)
			resp.Complete = complete
			s := &stream{ctx: t.Context(), sent: make(chan *controlv1.WatchServiceResponse, 9)}
			if err := sendWatch(s, resp, inParts); err != nil {
				t.Fatal(err)
			}
			close(s.sent)
			var ids []byte
			messages := 0
			for m := range s.sent {
				messages++
				for _, v := range m.GetTasks() {
					ids = append(ids, v.GetTask().GetId()...)
				}
				last := len(ids) == 9
				if m.GetPart() == last || m.GetComplete() != (last && complete) || (m.GetService() != nil) != last || (len(m.GetGone()) == 1) != last || m.GetIndex() != 7 {
					t.Errorf("complete %t, in parts %t: message %d has fields that only the last message may have, or lacks them", complete, inParts, messages)
				}
			}
			if !slices.Equal(ids, []byte{0, 1, 2, 3, 4, 5, 6, 7, 8}) || (messages > 1) != inParts {
				t.Errorf("complete %t, in parts %t: got tasks %v in %d messages, want each of 9 tasks once", complete, inParts, ids, messages)
			}
		}
	}
}

func TestWatchServiceSendsChangesOfTheService(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		x := w.Create(web())
		w.Task(100, x, 1, 1, taskstate.Running)
		other := web()
		other.Spec.Name = "other"
		y := w.Create(other)
		ctx, cancel := context.WithCancel(w.Ctx())
		s := &stream{ctx: ctx, sent: make(chan *controlv1.WatchServiceResponse)}
		ended := make(chan error, 1)
		go func() { ended <- w.WatchService(&controlv1.WatchServiceRequest{Ref: "web"}, s) }()

		m := <-s.sent
		if !m.GetComplete() || len(m.GetTasks()) != 1 || m.GetService().GetRunning() != 1 || m.GetIndex() != w.snapshot().Index() {
			t.Errorf("first message = %v, want the complete state with one task", m)
		}
		w.Task(101, y, 1, 1, taskstate.Running) // of another service
		w.Node(9, worker)                       // without a task of web
		synctest.Wait()
		select {
		case m := <-s.sent:
			t.Errorf("got a message about another service: %v", m)
		default:
		}
		// Changes that occur while a message waits arrive together in the next one.
		w.Task(102, x, 2, 2, taskstate.Running)
		synctest.Wait()
		w.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindTask, Key: num(100).Bytes()}}})
		w.MarkDown(2, 5)
		first, second := <-s.sent, <-s.sent
		if len(first.GetTasks()) != 1 || id.Of(first.GetTasks()[0].GetTask().GetId()) != num(102) || first.GetComplete() || first.GetService() != nil {
			t.Errorf("after a new task: got %v, want only this task", first)
		}
		if len(second.GetGone()) != 1 || id.Of(second.GetGone()[0]) != num(100) || len(second.GetTasks()) != 1 || second.GetTasks()[0].GetUnknownSince() != 5 {
			t.Errorf("after a deleted task and a lost node: got %v, want both tasks in one message", second)
		}
		if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ }); err != nil {
			t.Fatal(err)
		}
		if m := <-s.sent; m.GetService().GetService().GetTarget() != 2 || len(m.GetTasks()) != 0 {
			t.Errorf("after a service update: got %v, want the service without tasks", m)
		}
		w.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindTask, Key: num(102).Bytes()}}},
			&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindService, Key: x.Bytes()}}})
		if m := <-s.sent; !m.GetRemoved() {
			t.Errorf("after the deletion of the service: got %v, want removed", m)
		}
		if err := <-ended; err != nil {
			t.Errorf("watch of a removed service: got error %v, want nil", err)
		}
		go func() { ended <- w.WatchService(&controlv1.WatchServiceRequest{Ref: "other"}, s) }()
		<-s.sent
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("watch with a canceled context: got error %v, want Canceled", err)
		}
		if err := w.WatchService(&controlv1.WatchServiceRequest{Ref: "web"}, s); !errdefs.IsNotFound(err) {
			t.Errorf("watch of an unknown service: got error %v, want NotFound", err)
		}
	})
}
