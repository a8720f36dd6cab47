package dispatch

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// reportsOf returns the reports of a node that give all tasks the same state.
func reportsOf(node byte, state modelv1.TaskState, tasks ...byte) *dispatchv1.NodeReports {
	r := &dispatchv1.NodeReports{Node: nodeN(node).Bytes()}
	for _, t := range tasks {
		r.Reports = append(r.Reports, &dispatchv1.TaskReport{Task: nodeN(t).Bytes(), Status: &modelv1.TaskStatus{State: state, AgentAt: epoch.UnixNano() + 5}})
	}
	return r
}

func batchOf(reports ...*dispatchv1.NodeReports) *reportBatch {
	b := newReportBatch(epoch)
	for _, r := range reports {
		b.add(r)
	}
	return b
}

// TestReportsWaitOnlyIfMoreAreExpected checks that reports of intermediate states wait for
// batchDelay, and that all but the last expected ones wait for commitInterval.
func TestReportsWaitOnlyIfMoreAreExpected(t *testing.T) {
	t.Parallel()
	long, now := epoch.Add(-time.Minute), epoch.Add(-time.Millisecond)
	for _, tt := range []struct {
		name     string
		s        *reportBatch
		last     time.Time
		underWay int
		want     time.Time
	}{
		{"one of several tasks runs, and the last commit was long ago", batchOf(reportsOf(1, taskstate.Running, 10)), long, 5, epoch},
		{"one of several tasks runs", batchOf(reportsOf(1, taskstate.Running, 10)), now, 5, now.Add(commitInterval)},
		{"the only task runs", batchOf(reportsOf(1, taskstate.Running, 10)), now, 1, epoch},
		{"the last two tasks have ended", batchOf(reportsOf(1, taskstate.Shutdown, 10), reportsOf(2, taskstate.Failed, 11)), now, 2, epoch},
		{"two reports of one of two tasks", batchOf(reportsOf(1, taskstate.Running, 10), reportsOf(1, taskstate.Failed, 10)), now, 2, now.Add(commitInterval)},
		{"a task is being prepared", batchOf(reportsOf(1, taskstate.Preparing, 10)), long, 1, epoch.Add(batchDelay)},
	} {
		if got := tt.s.due(tt.last, tt.underWay); !got.Equal(tt.want) {
			t.Errorf("%s: due %v after the first report, want %v", tt.name, got.Sub(epoch), tt.want.Sub(epoch))
		}
	}
}

// TestABatchKeepsTheLatestStateOfEachTask also checks that reports of tasks that the leader knows
// need no node id in the log.
func TestABatchKeepsTheLatestStateOfEachTask(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	r.service()
	r.task(10, 1)
	r.task(12, 2)
	b := batchOf(reportsOf(1, taskstate.Preparing, 10, 12, 60), reportsOf(1, taskstate.Running, 10, 60), reportsOf(1, taskstate.Starting, 10),
		&dispatchv1.NodeReports{Node: []byte("no id")}, &dispatchv1.NodeReports{Node: nodeN(1).Bytes(), Reports: []*dispatchv1.TaskReport{{Task: []byte("none")}}})
	ops := b.operations(r.Snapshot())
	if len(ops) != 2 || b.tasks != 3 {
		t.Fatalf("%d operations of %d tasks, want two of three", len(ops), b.tasks)
	}
	unknown, known := ops[0].GetReports(), ops[1].GetReports()
	check := func(name string, got *logv1.Reports, node []byte, task byte) {
		if string(got.GetNode()) != string(node) || len(got.GetObservations()) != 1 || string(got.GetObservations()[0].GetTask()) != string(nodeN(task).Bytes()) ||
			got.GetObservations()[0].GetState() != taskstate.Running {
			t.Errorf("%s: %v", name, got)
		}
	}
	check("a task that this manager does not know", unknown, nodeN(1).Bytes(), 60)
	check("a task of that node", known, nil, 10)
	r.do(ops...)
	r.task(60, 1)
	if got := r.Snapshot().Task(nodeN(10)); got.Observed != taskstate.Running || got.AgentAt != epoch.UnixNano()+5 {
		t.Errorf("task 10: %v since %d", got.Observed, got.AgentAt)
	}
	for _, x := range []byte{12, 60} { // on another node; unknown
		if got := r.Snapshot().Task(nodeN(x)).Observed; got != taskstate.Assigned {
			t.Errorf("task %d: %v, want it unchanged", x, got)
		}
	}
	if ops := b.operations(r.Snapshot()); len(ops) != 1 || len(ops[0].GetReports().GetObservations()) != 1 {
		t.Errorf("operations after the commit = %v, want only task 60", ops)
	}
}

// TestABatchKeepsExitCodeErrorAndTime checks that the store gets all details of a report, and that
// they take few bytes in the log.
func TestABatchKeepsExitCodeErrorAndTime(t *testing.T) {
	t.Parallel()
	at := epoch.UnixNano() + 5
	for name, tt := range map[string]struct {
		status *modelv1.TaskStatus
		most   int // its size in the log, in bytes
	}{
		"it runs":            {&modelv1.TaskStatus{State: taskstate.Running, AgentAt: at}, 30},
		"it ended":           {&modelv1.TaskStatus{State: taskstate.Complete, AgentAt: at, ExitCode: proto.Int32(0)}, 30},
		"it was killed":      {&modelv1.TaskStatus{State: taskstate.Shutdown, AgentAt: at, ExitCode: proto.Int32(137)}, 30},
		"unusual exit code":  {&modelv1.TaskStatus{State: taskstate.Failed, AgentAt: at, ExitCode: proto.Int32(-1)}, 30},
		"it could not start": {&modelv1.TaskStatus{State: taskstate.Rejected, AgentAt: at, Error: "no such image"}, 60},
		"unknown time":       {&modelv1.TaskStatus{State: taskstate.Failed, ExitCode: proto.Int32(1)}, 40},
	} {
		r := newReplica(t)
		r.service()
		r.task(10, 1)
		b := batchOf(&dispatchv1.NodeReports{Node: nodeN(1).Bytes(), Reports: []*dispatchv1.TaskReport{{Task: nodeN(10).Bytes(), Status: tt.status}}})
		ops := b.operations(r.Snapshot())
		r.do(ops...)
		got := proto.CloneOf(r.Snapshot().Task(nodeN(10)).Status())
		got.At = 0 // the log sets it
		if !proto.Equal(got, tt.status) {
			t.Errorf("%s: the store has %v, want %v", name, got, tt.status)
		}
		if n := proto.Size(ops[0].GetReports().GetObservations()[0]); n > tt.most {
			t.Errorf("%s: %d bytes in the log, want at most %d", name, n, tt.most)
		}
	}
}

func TestOnlyAHeldTaskMakesTheStateReadyUrgent(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	r.service()
	held := proto.CloneOf(r.task(10, 1))
	held.Id, held.Slot, held.Desired = nodeN(11).Bytes(), 11, taskstate.Ready
	r.do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: held}})
	for _, tt := range []struct {
		task  byte
		state taskstate.State
		want  bool
	}{{11, taskstate.Ready, true}, {11, taskstate.Preparing, false}, {10, taskstate.Ready, false}, {60, taskstate.Ready, false}} {
		agg := &aggregator{cfg: Config{Store: r.Store}}
		agg.queueReports(nil, &dispatchv1.RelayRequest{Reports: []*dispatchv1.NodeReports{reportsOf(1, tt.state, tt.task)}})
		if got := agg.reportBatches[0].urgent; got != tt.want {
			t.Errorf("task %d is %v: urgent = %v, want %v", tt.task, tt.state, got, tt.want)
		}
	}
}
