package control

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// nodePulls returns a CallNode in which node 2 pulls the image of web, and node 3 runs an older
// version. It counts the requests in calls.
func nodePulls(calls *atomic.Int32) func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message, proto.Message) error {
	return func(_ context.Context, node id.ID, kind dispatchv1.StreamKind, _, resp proto.Message) error {
		calls.Add(1)
		if kind != dispatchv1.StreamKind_STREAM_KIND_LIST_PULLS || node != num(2) {
			return errors.New("the node runs an older version")
		}
		resp.(*dispatchv1.ListPullsResponse).Pulls = []*dispatchv1.Pull{
			{Image: "docker.io/library/redis:latest", Progress: &modelv1.PullProgress{Received: 1, Total: 2}},
			{Image: swarmtest.WebImage, Progress: &modelv1.PullProgress{Received: 40, Total: 100}},
		}
		return nil
	}
}

func TestListTasksReturnsTheProgressOfPulls(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	var calls atomic.Int32
	w.setCallNode(nodePulls(&calls))
	x := w.Create(web())
	w.Task(101, x, 1, 2, taskstate.Preparing)
	w.Task(102, x, 2, 2, taskstate.Running)
	if resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{}); err != nil || calls.Load() != 0 || resp.GetTasks()[0].GetPull() != nil {
		t.Errorf("without pulls: %v, %v, %d calls of nodes; want none", resp, err, calls.Load())
	}
	resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Pulls: true})
	if err != nil || calls.Load() != 1 {
		t.Errorf("%v, %d calls; want one call of the node with a preparing task", err, calls.Load())
	}
	for _, v := range resp.GetTasks() {
		want := uint64(0)
		if v.GetTask().GetStatus().GetState() == taskstate.Preparing {
			want = 40
		}
		if got := v.GetPull().GetReceived(); got != want {
			t.Errorf("task %v: %d bytes received, want %d", v.GetTask().GetSlot(), got, want)
		}
	}
	w.Task(103, x, 3, 3, taskstate.Preparing)
	w.MarkDown(2, 5)
	resp, err = w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Pulls: true})
	if err != nil || calls.Load() != 2 || len(resp.GetTasks()) != 3 {
		t.Errorf("%v, %v, %d calls; want all tasks although one node is down and one runs an older version", resp, err, calls.Load())
	}
	for _, v := range resp.GetTasks() {
		if v.GetPull() != nil {
			t.Errorf("task %v has progress %v of a node that has not answered", v.GetTask().GetSlot(), v.GetPull())
		}
	}
}

func TestTheErrorOfARetriedStepIsListedAndExplained(t *testing.T) {
	t.Parallel()
	const want = "mount :/media (type nfs): connection refused"
	for _, step := range [][2]taskstate.State{{taskstate.Running, taskstate.Preparing}, {taskstate.Running, taskstate.Starting}, {taskstate.Shutdown, taskstate.Running}} {
		w := newWorld(t, 3)
		w.setCallNode(func(_ context.Context, _ id.ID, _ dispatchv1.StreamKind, _, resp proto.Message) error {
			if answer, is := resp.(*dispatchv1.ListPullsResponse); is { // the second task is on another node
				answer.Retries = []*dispatchv1.Retry{{Task: num(101).Bytes(), Reason: strings.ReplaceAll(want, " ", "\n")}, {Task: num(102).Bytes(), Reason: "wrong"}}
			}
			return nil
		})
		x := w.Create(web())
		w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: num(101).Bytes(), Service: x.Bytes(), Revision: 1, Slot: 1, Node: num(2).Bytes(), Desired: step[0],
		}}}, &logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
			Task: num(101).Bytes(), Node: num(2).Bytes(), Status: &modelv1.TaskStatus{State: step[1]},
		}}})
		w.Task(102, x, 2, 3, taskstate.Running)
		list, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Pulls: true})
		if tasks := list.GetTasks(); len(tasks) != 2 || tasks[0].GetTask().GetReason() != want || tasks[1].GetTask().GetReason() != "" {
			t.Errorf("desired and observed %v: %v, %v; want the reason %q for the first task only", step, list, err, want)
		}
		resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "web"})
		if text := fmt.Sprint(resp.GetFindings()); !strings.Contains(text, want) || strings.Contains(text, "wrong") {
			t.Errorf("desired and observed %v: %s, %v; want %q", step, text, err, want)
		}
	}
}

func TestWatchServiceSendsTheProgressOfPulls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		var calls atomic.Int32
		w.setCallNode(nodePulls(&calls))
		x := w.Create(web())
		ctx, cancel := context.WithCancel(w.Ctx())
		s := &stream{ctx: ctx, sent: make(chan *controlv1.WatchServiceResponse)}
		ended := make(chan error, 1)
		go func() { ended <- w.WatchService(&controlv1.WatchServiceRequest{Ref: "web", Pulls: true}, s) }()
		<-s.sent
		time.Sleep(time.Minute)
		if calls.Load() != 0 {
			t.Errorf("%d calls of nodes although no task pulls an image", calls.Load())
		}
		w.Task(101, x, 1, 2, taskstate.Preparing)
		<-s.sent
		if m := <-s.sent; len(m.GetTasks()) != 1 || m.GetTasks()[0].GetPull().GetReceived() != 40 || m.GetService() != nil || m.GetComplete() {
			t.Errorf("got %v, want the task with its progress", m)
		}
		w.Node(2, worker) // a change of the node sends its tasks again
		if m := <-s.sent; len(m.GetTasks()) != 1 || m.GetTasks()[0].GetPull().GetReceived() != 40 {
			t.Errorf("got %v, want the task with the last known progress", m)
		}
		w.Task(102, x, 2, 2, taskstate.Running)
		if m := <-s.sent; len(m.GetTasks()) != 1 || m.GetTasks()[0].GetPull() != nil {
			t.Errorf("got %v, want only the running task, without progress", m)
		}
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("watch with a canceled context: %v, want Canceled", err)
		}
	})
}
