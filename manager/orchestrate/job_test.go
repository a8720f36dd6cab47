package orchestrate

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	stateRunning   = modelv1.JobRunState_JOB_RUN_STATE_RUNNING
	stateCompleted = modelv1.JobRunState_JOB_RUN_STATE_COMPLETED
	stateFailed    = modelv1.JobRunState_JOB_RUN_STATE_FAILED
	stateStopped   = modelv1.JobRunState_JOB_RUN_STATE_STOPPED
	stateTimedOut  = modelv1.JobRunState_JOB_RUN_STATE_TIMED_OUT
)

// A simulatedJob applies the plans of a job and moves its tasks.
type simulatedJob struct {
	Situation
	made int
}

// newJob returns a job on three nodes whose first run has started.
func newJob(completions, concurrent uint64, change ...func(*modelv1.Service)) *simulatedJob {
	s := svc(0, change...)
	s.Meta = &modelv1.Meta{CreatedAt: epoch.UnixNano()}
	if s.GetSpec().GetGlobalJob() == nil {
		s.Spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: completions, MaxConcurrent: concurrent}}
	}
	s.Spec.Restart.Condition = modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE
	if s.GetSpec().GetSchedule() == nil {
		StartRun(s, 0, epoch.UnixNano())
	}
	return &simulatedJob{Situation: Situation{Service: s, Nodes: nodes(), Now: epoch}}
}

func globalJob(s *modelv1.Service) {
	s.Spec.Mode = &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}
}

func scheduled(times string, change ...func(*modelv1.Schedule)) func(*modelv1.Service) {
	return func(s *modelv1.Service) {
		s.Spec.Schedule = &modelv1.Schedule{Cron: times}
		for _, c := range change {
			c(s.Spec.Schedule)
		}
	}
}

func overlaps(o modelv1.ScheduleOverlap) func(*modelv1.Schedule) {
	return func(s *modelv1.Schedule) { s.Overlap = o }
}

// step applies one plan and returns it.
func (j *simulatedJob) step() Result {
	r := Plan(j.Situation)
	at := make(map[id.ID]*Task)
	for i := range j.Tasks {
		at[j.Tasks[i].ID] = &j.Tasks[i]
	}
	for _, plan := range r.Slots {
		for _, u := range plan.Updates {
			at[u.Task].Desired, at[u.Task].DesiredAt = u.Desired, j.Now.UnixNano()
		}
	}
	for _, plan := range r.Slots {
		if plan.Create != 0 {
			j.made++
			node := plan.Node
			if node.IsZero() {
				node = nodeN(1 + j.made%3)
			}
			j.Tasks = append(j.Tasks, Task{ID: id.ID{0: 8, 14: byte(j.made >> 8), 15: byte(j.made)}, Node: node, Revision: plan.Create, Run: plan.Run, Slot: plan.Slot,
				CreatedIndex: uint64(j.made), Desired: taskstate.Running, Observed: taskstate.Assigned,
				CreatedAt: j.Now.UnixNano(), DesiredAt: j.Now.UnixNano(), ObservedAt: j.Now.UnixNano()})
		}
	}
	if r.Service != nil {
		j.Service = r.Service
	}
	return r
}

// settle applies plans until one is empty.
func (j *simulatedJob) settle(t interface{ Fatalf(string, ...any) }) {
	for range 10 {
		if r := j.step(); r.Service == nil && len(r.Slots) == 0 {
			return
		}
	}
	t.Fatalf("the plan is not empty after 10 rounds: %s", show(Plan(j.Situation)))
}

// end reports the state of every task for which ok holds and that has not ended.
func (j *simulatedJob) end(state taskstate.State, ok func(Task) bool) {
	for i := range j.Tasks {
		if t := &j.Tasks[i]; !taskstate.Terminal(t.Observed) && ok(*t) {
			t.Observed, t.ObservedAt = state, j.Now.UnixNano()
		}
	}
}

func anyTask(Task) bool              { return true }
func stopped(t Task) bool            { return t.Desired > taskstate.Running }
func needed(t Task) bool             { return t.Desired <= taskstate.Running }
func slots(n uint64) func(Task) bool { return func(t Task) bool { return t.Slot == n } }

// runs formats the runs: number, state and the number of tasks that have completed.
func (j *simulatedJob) runs() string {
	var out []string
	for _, r := range j.Service.GetJob().GetRuns() {
		done := 0
		for _, t := range j.Tasks {
			if t.Run == r.GetNumber() && t.Observed == taskstate.Complete {
				done++
			}
		}
		text := fmt.Sprintf("%d %s %d", r.GetNumber(), strings.ToLower(strings.TrimPrefix(r.GetState().String(), "JOB_RUN_STATE_")), done)
		if r.GetLate() {
			text += " late"
		}
		out = append(out, text)
	}
	return strings.Join(out, ", ")
}

func (j *simulatedJob) want(t *testing.T, when, runs string, live int) {
	t.Helper()
	if got := j.runs(); got != runs {
		t.Errorf("%s: runs %q, want %q", when, got, runs)
	}
	n := 0
	for _, task := range j.Tasks {
		if needed(task) && !taskstate.Terminal(task.Observed) {
			n++
		}
	}
	if n != live {
		t.Errorf("%s: %d tasks should run, want %d", when, n, live)
	}
}

func TestAJobRunsUntilEachTaskHasCompleted(t *testing.T) {
	t.Parallel()
	j := newJob(5, 2)
	j.settle(t)
	j.want(t, "at the start", "1 running 0", 2)
	j.end(taskstate.Complete, anyTask)
	j.settle(t)
	j.want(t, "after two", "1 running 2", 2)
	j.end(taskstate.Complete, anyTask)
	j.settle(t)
	j.end(taskstate.Complete, anyTask)
	j.settle(t)
	j.want(t, "at the end", "1 completed 5", 0)

	j.Service.GetSpec().GetReplicatedJob().Completions = 6
	j.settle(t)
	j.want(t, "after it was scaled", "1 running 5", 1)
}

func TestAFailedTaskOfAJobIsRetriedByThePolicy(t *testing.T) {
	t.Parallel()
	j := newJob(2, 0, func(s *modelv1.Service) { s.Spec.Restart.MaxAttempts = 1 })
	j.settle(t)
	j.end(taskstate.Complete, slots(1))
	j.end(taskstate.Failed, slots(2))
	if r := j.step(); len(r.Slots) > 0 || !r.Wake.Equal(j.Now.Add(5*time.Second)) {
		t.Errorf("after a failure: %s; want nothing until the restart delay", show(r))
	}
	j.Now = j.Now.Add(5 * time.Second)
	j.settle(t)
	j.want(t, "after the delay", "1 running 1", 1)
	j.end(taskstate.Failed, anyTask)
	j.settle(t)
	j.want(t, "without attempts", "1 failed 1", 0)
	if got, want := servicemode.LastRun(j.Service).GetMessage(), "1 of 2 tasks failed"; got != want {
		t.Errorf("message %q, want %q", got, want)
	}
}

func TestATaskOfAJobIsReplacedWhenItsNodeDies(t *testing.T) {
	t.Parallel()
	j := newJob(3, 0, func(s *modelv1.Service) { s.Spec.Restart.MaxAttempts = 1 })
	j.settle(t)
	j.end(taskstate.Complete, slots(1))
	dead := j.Nodes[j.Tasks[1].Node]
	dead.State = modelv1.NodeState_NODE_STATE_DOWN
	j.Nodes[dead.ID] = dead
	j.settle(t)
	if j.made != 4 {
		t.Errorf("%d tasks were created, want 4: only the lost one has a successor", j.made)
	}
	j.end(taskstate.Complete, needed)
	j.settle(t)
	j.want(t, "at the end", "1 completed 3", 0)
}

func TestANewRunWaitsForTheTasksOfTheOldOne(t *testing.T) {
	t.Parallel()
	j := newJob(2, 0)
	j.settle(t)
	StartRun(j.Service, 0, j.Now.UnixNano())
	j.settle(t)
	j.want(t, "while the old tasks stop", "1 stopped 0, 2 running 0", 0)
	j.end(taskstate.Shutdown, stopped)
	j.settle(t)
	j.want(t, "after they have stopped", "1 stopped 0, 2 running 0", 2)
}

func TestAGlobalJobRunsOnceOnEachNode(t *testing.T) {
	t.Parallel()
	j := newJob(0, 0, globalJob)
	unknown := j.Nodes[nodeN(2)]
	unknown.State = modelv1.NodeState_NODE_STATE_UNKNOWN
	j.Nodes[nodeN(2)] = unknown
	j.settle(t)
	j.want(t, "with an unknown node", "1 running 0", len(j.Nodes)-1)
	j.end(taskstate.Complete, anyTask)
	j.settle(t)
	j.want(t, "before the unknown node is back", fmt.Sprintf("1 running %d", len(j.Nodes)-1), 0)
	unknown.State = modelv1.NodeState_NODE_STATE_READY
	j.Nodes[nodeN(2)] = unknown
	j.settle(t)
	j.end(taskstate.Complete, anyTask)
	j.Nodes[nodeN(7)] = Node{ID: nodeN(7), State: modelv1.NodeState_NODE_STATE_READY, JoinedAt: j.Now.UnixNano() + 1}
	j.settle(t)
	j.want(t, "at the end", fmt.Sprintf("1 completed %d", len(j.Nodes)-1), 0)
}

func TestAGlobalJobWaitsForItsFirstNode(t *testing.T) {
	t.Parallel()
	j := newJob(0, 0, globalJob)
	j.Nodes = map[id.ID]Node{}
	j.settle(t)
	j.want(t, "without nodes", "1 running 0", 0)
	j.join(8)
	j.settle(t)
	j.want(t, "with a node that joined later", "1 running 0", 1)
	j.end(taskstate.Complete, anyTask)
	j.settle(t)
	j.want(t, "at the end", "1 completed 1", 0)
}

// join adds a node, a second later.
func (j *simulatedJob) join(n int) {
	j.Now = j.Now.Add(time.Second)
	j.Nodes[nodeN(n)] = Node{ID: nodeN(n), State: modelv1.NodeState_NODE_STATE_READY, JoinedAt: j.Now.UnixNano()}
	j.Now = j.Now.Add(time.Second)
}

// TestAGlobalJobGoesOnWhenAllItsNodesAreReplaced: otherwise its run never ends, and its schedule starts no
// further one.
func TestAGlobalJobGoesOnWhenAllItsNodesAreReplaced(t *testing.T) {
	t.Parallel()
	j := newJob(0, 0, globalJob, scheduled("0 * * * *"))
	j.Now = Plan(j.Situation).Wake
	j.settle(t)
	first := len(j.Nodes)
	j.want(t, "at the first time", "1 running 0", first)
	j.join(8)
	j.join(9)
	j.settle(t)
	j.want(t, "while the first nodes are there", "1 running 0", first)
	for n := range j.Nodes {
		switch {
		case n == nodeN(8) || n == nodeN(9):
		case n == nodeN(1):
			j.setNode(n, modelv1.NodeState_NODE_STATE_DOWN) // for good, but not removed
		default:
			delete(j.Nodes, n)
		}
	}
	j.settle(t)
	j.end(taskstate.Complete, func(task Task) bool { return task.Node == nodeN(8) || task.Node == nodeN(9) })
	j.settle(t)
	j.want(t, "on the new nodes", "1 completed 2", 0)
	j.Now = Plan(j.Situation).Wake
	j.settle(t)
	j.want(t, "at the next time", "1 completed 2, 2 running 0", 2)
}

// TestJobInvariants runs jobs with random events. The number of tasks that may run never exceeds
// the limit, no slot completes twice, and the run ends when the events do.
func TestJobInvariants(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		completions, limit := rapid.Uint64Range(0, 6).Draw(t, "completions"), rapid.Uint64Range(0, 4).Draw(t, "limit")
		j := newJob(completions, limit, func(s *modelv1.Service) { s.Spec.Restart.MaxAttempts = rapid.Uint64Range(0, 2).Draw(t, "attempts") })
		for range rapid.IntRange(0, 30).Draw(t, "events") {
			j.event(t)
			j.checkPlan(t)
		}
		for n := range j.Nodes {
			j.setNode(n, modelv1.NodeState_NODE_STATE_READY)
		}
		for range 100 {
			j.Now = j.Now.Add(time.Minute)
			j.checkPlan(t)
			j.end(taskstate.Shutdown, stopped)
			j.end(taskstate.Complete, needed)
		}
		if r := j.step(); r.Service != nil || len(r.Slots) > 0 {
			t.Errorf("the plan is not empty at the end: %s", show(r))
		}
		last := servicemode.LastRun(j.Service)
		if state := last.GetState(); state != stateCompleted && state != stateFailed {
			t.Errorf("run %d is %v at the end", last.GetNumber(), state)
		}
		done := 0
		for _, task := range j.Tasks {
			if task.Run == last.GetNumber() && succeeded(task) {
				done++
			}
		}
		if last.GetState() == stateCompleted && done != int(completions) {
			t.Errorf("%d tasks have completed, want %d", done, completions)
		}
	})
}

func (j *simulatedJob) setNode(n id.ID, state modelv1.NodeState) {
	node := j.Nodes[n]
	node.State = state
	j.Nodes[n] = node
}

// event changes the state of a random task or node, starts a run, or lets time pass.
func (j *simulatedJob) event(t *rapid.T) {
	j.Now = j.Now.Add(time.Duration(rapid.IntRange(0, 10).Draw(t, "seconds")) * time.Second)
	switch what := rapid.IntRange(0, 9).Draw(t, "event"); what {
	case 0:
		StartRun(j.Service, 0, j.Now.UnixNano())
	case 1, 2:
		j.setNode(nodeN(rapid.IntRange(1, 3).Draw(t, "node")), modelv1.NodeState(rapid.IntRange(1, 3).Draw(t, "state")))
	default:
		if len(j.Tasks) == 0 {
			return
		}
		x := j.Tasks[rapid.IntRange(0, len(j.Tasks)-1).Draw(t, "task")].ID
		state := rapid.SampledFrom([]taskstate.State{taskstate.Running, taskstate.Complete, taskstate.Complete, taskstate.Failed, taskstate.Shutdown}).Draw(t, "becomes")
		j.end(state, func(task Task) bool { return task.ID == x && (state != taskstate.Shutdown || stopped(task)) })
	}
}

// checkPlan applies one plan and checks what it creates.
func (j *simulatedJob) checkPlan(t *rapid.T) {
	before, made := j.mayRun(), j.made
	completedSlots := make(map[uint64]bool)
	run := servicemode.LastRun(j.Service).GetNumber()
	for _, task := range j.Tasks {
		if task.Run == run && succeeded(task) {
			completedSlots[task.Slot] = true
		}
	}
	r := j.step()
	job := j.Service.GetSpec().GetReplicatedJob()
	if limit := int(job.GetMaxConcurrent()); limit > 0 && j.made > made && before+j.made-made > limit {
		t.Fatalf("%d tasks may run and %d start, want at most %d together", before, j.made-made, limit)
	}
	for _, plan := range r.Slots {
		if plan.Create != 0 && (plan.Slot > job.GetCompletions() || completedSlots[plan.Slot] || plan.Run != run) {
			t.Fatalf("slot %d of %d gets a task of run %d, although run %d needs none there", plan.Slot, job.GetCompletions(), plan.Run, run)
		}
	}
	live := make(map[uint64]int)
	for _, task := range j.Tasks {
		if live[task.Slot]++; !needed(task) || taskstate.Terminal(task.Observed) {
			live[task.Slot]--
		}
		if live[task.Slot] > 1 {
			t.Fatalf("slot %d has %d tasks that should run", task.Slot, live[task.Slot])
		}
	}
}

// mayRun counts the tasks that may run, as far as the managers know.
func (j *simulatedJob) mayRun() (n int) {
	for _, task := range j.Tasks {
		if !taskstate.Terminal(task.Observed) && j.Nodes[task.Node].State != modelv1.NodeState_NODE_STATE_DOWN {
			n++
		}
	}
	return n
}

// TestRunContinuesWithTheCurrentRevision: the rotation of a secret gives a job another revision, but starts no run.
func TestRunContinuesWithTheCurrentRevision(t *testing.T) {
	t.Parallel()
	j := newJob(1, 0)
	j.settle(t)
	j.end(taskstate.Complete, anyTask)
	j.settle(t)
	Revise(j.Service, 2, j.Now.UnixNano())
	j.settle(t)
	j.Service.Spec.GetReplicatedJob().Completions = 2
	if got, want := show(j.step()), "2: make r2"; got != want {
		t.Errorf("plan %q after scaling, want %q", got, want)
	}
	if run := servicemode.LastRun(j.Service); run.GetRevision() != 2 || run.GetState() != stateRunning {
		t.Errorf("run %v, want it running with revision 2", run)
	}
}
