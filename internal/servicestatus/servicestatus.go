// Package servicestatus answers whether a service is well. Call [Of] with the state of the managers, or [FromViews] with the
// answers of their API.
//
// It owns every judgment of tasks that users see: which ones count as running, the phase of each slot, and the state of the
// service with its cause. Lists, waits, explain, the web UI and the metrics only present the result. Package orchestrate decides
// what happens to the tasks. docs/dev/decisions/0118-one-status-of-a-service.md has the reasons.
//
// Invariant: the package is pure, so the same input gives the same status.
package servicestatus

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The states of a service.
const (
	Progressing     = controlv1.ServiceStatus_STATE_PROGRESSING
	Converged       = controlv1.ServiceStatus_STATE_CONVERGED
	AwaitsPromotion = controlv1.ServiceStatus_STATE_AWAITS_PROMOTION
	Completed       = controlv1.ServiceStatus_STATE_COMPLETED
	Degraded        = controlv1.ServiceStatus_STATE_DEGRADED
	Down            = controlv1.ServiceStatus_STATE_DOWN
	Failed          = controlv1.ServiceStatus_STATE_FAILED
	Idle            = controlv1.ServiceStatus_STATE_IDLE
	Removing        = controlv1.ServiceStatus_STATE_REMOVING
)

// The reasons, the worst first.
const (
	RunFailed           = controlv1.ServiceStatus_REASON_RUN_FAILED
	UpdatePaused        = controlv1.ServiceStatus_REASON_UPDATE_PAUSED
	NoRestart           = controlv1.ServiceStatus_REASON_NO_RESTART
	RegistryUnreachable = controlv1.ServiceStatus_REASON_REGISTRY_UNREACHABLE
	MissingImage        = controlv1.ServiceStatus_REASON_MISSING_IMAGE
	ProgramEnded        = controlv1.ServiceStatus_REASON_PROGRAM_ENDED
	TaskFails           = controlv1.ServiceStatus_REASON_TASK_FAILS
	OnlyLoopback        = controlv1.ServiceStatus_REASON_ONLY_LOOPBACK
	TaskWaits           = controlv1.ServiceStatus_REASON_TASK_WAITS
	NoNode              = controlv1.ServiceStatus_REASON_NO_NODE
	LeftOut             = controlv1.ServiceStatus_REASON_LEFT_OUT
	NodeLost            = controlv1.ServiceStatus_REASON_NODE_LOST
	NotUpdated          = controlv1.ServiceStatus_REASON_NOT_UPDATED
)

// The phases of a slot, the worst first.
const (
	SlotFailed    = controlv1.SlotStatus_PHASE_FAILED
	SlotFailing   = controlv1.SlotStatus_PHASE_FAILING
	SlotLost      = controlv1.SlotStatus_PHASE_LOST
	SlotWaiting   = controlv1.SlotStatus_PHASE_WAITING
	SlotStarting  = controlv1.SlotStatus_PHASE_STARTING
	SlotOutdated  = controlv1.SlotStatus_PHASE_OUTDATED
	SlotRunning   = controlv1.SlotStatus_PHASE_RUNNING
	SlotCompleted = controlv1.SlotStatus_PHASE_COMPLETED
)

// An Input is all that the status of one service depends on.
type Input struct {
	Service *modelv1.Service
	// Tasks are all tasks of the service, in any order. Of sorts and annotates them in place.
	Tasks []slot.Task
	// Members are the nodes that should have a task of a global service or job: those that satisfy its constraints and are not drained.
	Members []Member
	// Now is log time in Unix nanoseconds.
	Now int64
	// Facts has the rest.
	Facts Facts
	// WithSlots asks for the status of each slot.
	WithSlots bool
}

// Facts answers the questions that only some services and tasks raise.
type Facts interface {
	// Node returns the zero value for a node that is not in the swarm.
	Node(id.ID) Node
	// Task returns a task of the input, with its error and its reason.
	Task(id.ID) *controlv1.TaskView
	// Template returns the template of a revision, or nil if it is not known.
	Template(service *modelv1.Service, revision uint64) *modelv1.TaskTemplate
}

// A Node is what the managers know about the host of a task.
type Node struct {
	Name   string
	Status *modelv1.NodeStatus
	// RebootedAt is the log time of a reboot whose ended tasks the agent may not have reported yet, or 0.
	RebootedAt int64
}

func (n Node) isDown() bool { return n.Status.GetState() == modelv1.NodeState_NODE_STATE_DOWN }

// A Member is a node that should have a task of a global service or job.
type Member struct {
	ID id.ID
	// Refusal says why the node gets no new task whatever room it has, for example "is paused". Empty: it gets one.
	Refusal  string
	IsPaused bool
}

// A Status is the status of a service, with counts that the API does not serve.
type Status struct {
	*controlv1.ServiceStatus
	// Absent is the number of slots that are left out and have no running task, and of silent nodes without a task.
	Absent uint64
	// Missing is the number of tasks that should run and do not, apart from those of nodes that are out of service.
	Missing uint64
	// OnLoopback is the number of running tasks that answer on a published port only on loopback.
	OnLoopback uint64
}

// A judge computes one status.
type judge struct {
	Input
	Status
	reader  slot.Reader
	rollout rollout.Rollout
	spec    *modelv1.ServiceSpec
	// target is the revision that the tasks should have, and run is the last run of a job.
	target uint64
	run    *modelv1.JobRun
	isJob  bool
	// serving counts the slots whose task runs and is not just between two crashes, and excused those without a running task
	// on nodes that are out of service.
	serving, excused uint64
	// withoutImage counts the slots whose last attempt has not found the image, and imageError is the error of one.
	withoutImage uint64
	imageError   string
	// failsOnLoopback is true if a task of the target revision answers only on loopback without the consent of the operator.
	failsOnLoopback bool
}

// Of returns the status of a service.
func Of(in Input) Status {
	svc := in.Service
	j := judge{
		Input: in, Status: Status{ServiceStatus: &controlv1.ServiceStatus{Version: svc.GetMeta().GetVersion()}},
		reader: slot.Reader{Policy: svc.GetSpec().GetRestart(), Now: in.Now}, rollout: rollout.Of(svc), spec: svc.GetSpec(),
		target: cmp.Or(svc.GetTarget(), svc.GetCurrent()), run: servicemode.LastRun(svc), isJob: servicemode.IsJob(svc.GetSpec()),
	}
	if j.run != nil {
		j.target = cmp.Or(j.run.GetRevision(), j.target)
	}
	j.findFailures()
	if servicemode.HasNodeSlots(j.spec) {
		j.addNodeSlots()
	} else {
		j.addNumberedSlots()
	}
	j.conclude()
	return j.Status
}

// isUpdating reports whether a rollout is in progress, or the leader is about to begin one.
func (j *judge) isUpdating() bool {
	isDue := j.Service.GetCurrent() != j.Service.GetTarget() && j.Service.GetCurrent() != 0 && !j.rollout.Paused
	return j.rollout.InProgress || isDue
}

// eachSlot calls visit with the tasks of each slot that is in use, oldest first. Of a job, it passes the tasks of the last run.
func (j *judge) eachSlot(visit func(tasks []slot.Task)) {
	tasks := slices.DeleteFunc(j.Tasks, func(t slot.Task) bool { return t.Desired == taskstate.Remove || t.Run != j.run.GetNumber() })
	for i := 1; i < len(tasks); i++ {
		if compareTasks(&tasks[i-1], &tasks[i]) > 0 {
			slices.SortFunc(tasks, func(a, b slot.Task) int { return compareTasks(&a, &b) })
			break
		}
	}
	for len(tasks) > 0 {
		n := 1
		for n < len(tasks) && compareSlots(&tasks[0], &tasks[n]) == 0 {
			n++
		}
		visit(tasks[:n])
		tasks = tasks[n:]
	}
}

func compareSlots(a, b *slot.Task) int {
	if a.Slot == 0 && b.Slot == 0 {
		return id.Compare(a.Node, b.Node)
	}
	return cmp.Compare(a.Slot, b.Slot)
}

func compareTasks(a, b *slot.Task) int {
	if c := cmp.Or(compareSlots(a, b), cmp.Compare(a.CreatedIndex, b.CreatedIndex)); c != 0 {
		return c
	}
	return id.Compare(a.ID, b.ID)
}

func (j *judge) addNumberedSlots() {
	var used, stopping uint64
	if j.spec.GetReplicated().GetReplicas() == 0 && !j.isJob {
		stopping = j.countStopping()
	}
	j.eachSlot(func(tasks []slot.Task) {
		s := j.readSlot(tasks)
		used += oneIf(s.task.Wanted())
		j.add(&s)
	})
	if j.Desired = j.spec.GetReplicated().GetReplicas(); j.run != nil {
		j.Desired = j.spec.GetReplicatedJob().GetCompletions()
	} else {
		j.Surplus = max(used, j.Desired) - j.Desired + stopping
	}
}

// countStopping returns the number of tasks of removed slots that have not ended, apart from those on lost nodes. Only a service
// without replicas waits for them, because its operator may be about to change their data. Call it before eachSlot, which drops them.
func (j *judge) countStopping() (n uint64) {
	for i := range j.Tasks {
		t := &j.Tasks[i]
		n += oneIf(t.Desired == taskstate.Remove && !t.Ended() && !t.Node.IsZero() && !j.isLost(j.Facts.Node(t.Node)))
	}
	return n
}

// addNodeSlots adds a slot for each member. A run that has ended has its own list of nodes.
func (j *judge) addNodeSlots() {
	hasEnded, hasCompleted := j.run.GetEndedAt() != 0, j.run.GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED
	open := make(map[id.ID]Member, len(j.Members))
	if !hasEnded && (j.run != nil || !j.isJob) {
		for _, m := range j.Members {
			open[m.ID] = m
		}
	}
	j.eachSlot(func(tasks []slot.Task) {
		s := j.readSlot(tasks)
		m, isMember := open[tasks[0].Node]
		delete(open, tasks[0].Node)
		switch {
		case isMember:
			j.readMember(&s, m)
		case hasEnded && !hasCompleted && s.task.EndedByItself(), j.isJob && s.phase == SlotCompleted:
		case holds(s.task): // it is about to leave a drained node, or one outside the constraints
			s.isGuest = true
		default:
			return
		}
		if j.add(&s); !s.isGuest {
			j.Desired++
		}
	})
	for _, m := range j.Members {
		if _, hasNoTask := open[m.ID]; hasNoTask {
			s := slotState{phase: SlotStarting, nodeID: m.ID, node: j.Facts.Node(m.ID)}
			j.readMember(&s, m)
			j.add(&s)
			j.Desired++
		}
	}
	if n := j.run.GetLeftOut(); n > 0 {
		j.Desired, j.Status.LeftOut, j.Absent, j.LeftOutCauses = j.Desired+n, n, n, j.run.GetLeftOutReasons()
	}
	slices.SortStableFunc(j.Slots, func(a, b *controlv1.SlotStatus) int { return cmp.Compare(a.GetName(), b.GetName()) })
}

// The limits of slots in the answers of GetService and of WatchServiceStatus.
const (
	MaxSlots        = 1000
	MaxWatchedSlots = 20
)

// Shorten leaves the worst slots in s, at most limit, in their order. So a message about a large service stays small.
func Shorten(s *controlv1.ServiceStatus, limit int) {
	if len(s.GetSlots()) <= limit {
		return
	}
	rank := func(s *controlv1.SlotStatus) int {
		if len(s.GetSuccessor()) > 0 { // it is the one on which an update works
			return 2 * int(min(s.GetPhase(), SlotStarting))
		}
		return 2*int(s.GetPhase()) + 1
	}
	worst := make(map[*controlv1.SlotStatus]bool, limit)
	for _, x := range slices.SortedStableFunc(slices.Values(s.GetSlots()), func(a, b *controlv1.SlotStatus) int { return cmp.Compare(rank(a), rank(b)) })[:limit] {
		worst[x] = true
	}
	s.Slots = slices.DeleteFunc(s.GetSlots(), func(x *controlv1.SlotStatus) bool { return !worst[x] })
}
