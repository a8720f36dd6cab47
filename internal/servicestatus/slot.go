package servicestatus

import (
	"cmp"
	"strconv"
	"time"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Patience is for how long the tasks of a silent node still count as running. The agents of healthy nodes lose their sessions when
// their manager fails.
const Patience = 4 * time.Second

// A running task without a probe that listens only on loopback is not ready during these times. After them, its service has failed.
const (
	// portChangeGrace counts from the last change of the service. If that has removed the port, the agent must first report again.
	portChangeGrace = 3 * time.Second
)

// A slotState is the judgment of one slot.
type slotState struct {
	// tasks are all tasks of the slot, oldest first. task has the slot, and successor is to take over or has just failed to.
	tasks           []slot.Task
	task, successor *slot.Task
	nodeID          id.ID
	node            Node
	phase           controlv1.SlotStatus_Phase
	// culprit is the task with the fault in the phases SlotFailed and SlotFailing.
	culprit *slot.Task
	cause   string
	// running is true if the task gets connections, and serves if it is also not just between two crashes.
	running, serves, withdrawn, outdated bool
	// awaitsPort is true if a published port is only on loopback, and the program still has time to open the port.
	awaitsPort bool
	// leftOut says why the slot gets no task of the target revision, or is empty.
	leftOut string
	// isExcused is true if the node is out of service, and isGuest if it should have no task.
	isExcused, isGuest bool
}

func (s *slotState) isReady() bool {
	isConfirmed := s.node.Status.GetLostSince() == 0 && s.culprit != s.task
	return s.leftOut == "" && (s.phase == SlotCompleted || s.serves && isConfirmed && !s.awaitsPort)
}

func (s *slotState) name() string { return slotName(s.task, s.nodeID, s.node) }

func slotName(t *slot.Task, node id.ID, n Node) string {
	if t != nil && t.Slot != 0 {
		return strconv.FormatUint(t.Slot, 10)
	}
	return cmp.Or(n.Name, node.Short())
}

func (j *judge) isLost(n Node) bool {
	since := n.Status.GetLostSince()
	return n.isDown() || since != 0 && j.Now-since >= int64(Patience)
}

// holds reports whether t, which may be nil, should run and has not ended.
func holds(t *slot.Task) bool { return t != nil && t.Wanted() && !t.Ended() }

// readSlot judges the tasks of one slot.
func (j *judge) readSlot(tasks []slot.Task) slotState {
	parts, s := j.reader.Read(tasks), slotState{tasks: tasks}
	candidate := parts.Successor
	if candidate == nil && parts.Attempt != nil && parts.Attempt.Wanted() {
		candidate = parts.Attempt
	}
	switch old := parts.Incumbent; {
	case candidate != nil && old != nil && j.Facts.Node(old.Node).isDown():
		s.task = candidate
	case holds(old):
		s.task, s.successor = old, candidate
	default:
		s.task = cmp.Or(parts.Successor, old, &tasks[len(tasks)-1])
	}
	s.nodeID, s.node, s.outdated = s.task.Node, j.Facts.Node(s.task.Node), s.task.Revision != j.target && !j.isJob
	if s.task.Ended() {
		j.readEnded(&s)
	} else {
		j.readLive(&s)
	}
	return s
}

// readEnded sets the phase of a slot whose task has ended.
func (j *judge) readEnded(s *slotState) {
	t := s.task
	switch {
	case j.rollout.Paused && t.Wanted() && t.Observed == taskstate.Rejected && t.Memory.GetFallbackRevision() != 0:
		s.phase, s.outdated = SlotStarting, true // the slot returns to its former revision
	case j.hasFailed(t):
		s.phase, s.culprit, s.cause = SlotFailing, t, j.errorOf(t)
		if t.Wanted() && j.reader.Exhausted(t) {
			s.phase = SlotFailed
		}
	case t.Observed == taskstate.Complete && t.Wanted():
		s.phase = SlotCompleted
	default:
		s.phase = SlotStarting
	}
}

// readLive sets the phase of a slot whose task has not ended according to the last report of its node.
func (j *judge) readLive(s *slotState) {
	t := s.task
	unresponsive := sickness.OfTask(s.node.Status, t.ID)
	switch {
	case j.isLost(s.node):
		reason := j.Facts.Task(t.ID).GetTask().GetReason()
		if s.phase, s.cause = SlotLost, cmp.Or(reason, "its node is lost"); t.Wanted() && phrase.HeldByDownNode(reason) != "" {
			s.phase, s.leftOut, s.cause = SlotWaiting, phrase.HeldByDownNode(reason), phrase.HeldByDownNode(reason)
		}
	case t.Observed == taskstate.Running && t.ObservedAt < s.node.RebootedAt:
		s.phase, s.culprit, s.cause = SlotFailing, t, "its host has restarted"
	case unresponsive != nil:
		s.phase, s.culprit, s.cause = SlotFailing, t, sickness.TaskText(s.node.Name, unresponsive)
		s.running = t.Available() && !unresponsive.GetProgramEnded()
		s.serves, s.withdrawn = s.running, t.Withdrawn()
	case !t.Wanted(): // its successor comes when it has stopped
		s.phase = SlotStarting
	case t.Withdrawn():
		s.phase, s.culprit, s.withdrawn, s.cause = SlotFailing, t, true, "withdrawn: "+t.Readiness.GetReason()
	default:
		j.readObserved(s)
	}
}

// readObserved sets the phase of a slot whose task should run, on a node that confirms its state or on none.
func (j *judge) readObserved(s *slotState) {
	t := s.task
	s.running = t.Available()
	s.serves = s.running
	before := slot.Before(s.tasks, t)
	if !s.running {
		s.cause = j.obstacleOf(t)
	}
	switch {
	case s.cause != "":
		s.phase, s.leftOut = SlotWaiting, phrase.HeldByDownNode(s.cause)
		s.cause = cmp.Or(s.leftOut, s.cause)
	case t.InCrashLoop(before, j.Now):
		s.phase, s.culprit, s.cause = SlotFailing, before, j.errorOf(before)
		s.serves = s.running && j.Now >= t.ServesFrom(before)
	case !s.running:
		s.phase = SlotStarting
	case s.outdated:
		s.phase, s.leftOut = SlotOutdated, phrase.HeldByPausedNode(j.obstacleOf(s.successor))
	default:
		s.phase = SlotRunning
	}
}

// obstacleOf returns why t, which may be nil, waits for a node or for a cluster volume, or "".
func (j *judge) obstacleOf(t *slot.Task) string {
	if !holds(t) || !t.Node.IsZero() && t.Observed != taskstate.Preparing && t.Observed != taskstate.Ready {
		return ""
	}
	if task := j.Facts.Task(t.ID).GetTask(); t.Node.IsZero() || volumespec.MayAwaitMount(task) {
		return task.GetReason()
	}
	return ""
}

// isBehind reports whether s has an earlier revision although no rollout is at work or paused.
func (j *judge) isBehind(s *slotState) bool {
	return s.outdated && !j.isUpdating() && !j.rollout.Paused
}

// readMember decides whether the node of s is left out.
func (j *judge) readMember(s *slotState, m Member) {
	if s.phase == SlotCompleted && !s.outdated {
		return
	}
	refusal := m.Refusal
	// In a slot with a task of the target revision, only the loss of the node matters.
	isCovered := holds(s.task) && !s.outdated || holds(s.successor) && s.successor.Revision == j.target
	switch {
	case s.node.isDown():
		s.phase, s.culprit, refusal = SlotLost, nil, phrase.NodeDown
	case j.isLost(s.node): // it is soon ready again, or down
		s.phase, s.culprit, s.isExcused, s.cause = SlotLost, nil, true, "its node is lost"
		return
	case s.node.Status.GetState() == modelv1.NodeState_NODE_STATE_UNKNOWN, isCovered, s.phase == SlotFailed:
		return
	case refusal != "":
	case j.isJob:
		return
	case j.isBehind(s) && (j.Service.GetRefusal() != "" || s.successor != nil):
		refusal = "keeps an earlier version"
	case j.Service.GetRefusal() != "" && (s.task == nil || s.phase == SlotStarting && s.task.Ended()):
		refusal = "gets no new task"
	default:
		return
	}
	s.leftOut, s.isExcused = s.name()+" "+refusal, s.node.isDown() || m.IsPaused
	if !s.running {
		s.cause = cmp.Or(s.cause, "its node "+refusal)
	}
	if s.phase == SlotStarting && !holds(s.task) {
		s.phase = SlotWaiting
	}
}

// readLoopback notes a task that answers only on loopback.
func (j *judge) readLoopback(s *slotState) {
	t := s.task
	if !holds(t) || !t.OnLoopback || s.phase == SlotLost || t.Observed < taskstate.Starting {
		return
	}
	if t.Observed == taskstate.Starting { // the answer keeps it from becoming healthy, because the port was reachable before its update
		j.blame(OnlyLoopback, func() string { return "task " + j.taskName(s.name()) + ": its port answers only on loopback" })
		return
	}
	template := j.Facts.Template(j.Service, t.Revision)
	ports := containerspec.WatchedPorts(j.spec.GetPorts(), template)
	if len(ports) == 0 {
		return
	}
	cause := func() string { return containerspec.DescribeOnlyLoopback(ports) }
	j.OnLoopback++
	j.blame(OnlyLoopback, cause)
	graceEnd := max(t.RanAt+int64(slot.LoopbackGrace), j.Service.GetMeta().GetUpdatedAt()+int64(portChangeGrace))
	switch {
	case s.outdated, template.GetContainer().GetHealth().GetProbe().GetAllowLoopback():
	case !containerspec.HasProbe(template) && j.Now < graceEnd:
		if s.awaitsPort = true; s.phase == SlotRunning {
			s.phase, s.cause = SlotStarting, cause()
		}
	default:
		j.failsOnLoopback = true
	}
}

// maxLeftOutCauses limits the causes in a status.
const maxLeftOutCauses = 10

// add counts a slot, and adds its status if the caller wants it.
func (j *judge) add(s *slotState) {
	j.Running += oneIf(s.running)
	j.serving += oneIf(s.serves)
	j.Active += oneIf(holds(s.task))
	j.Withdrawn += oneIf(s.withdrawn)
	var failed *slot.Task
	if !s.isGuest {
		failed = j.count(s)
	}
	if !j.WithSlots {
		return
	}
	status := &controlv1.SlotStatus{
		Name: s.name(), Phase: s.phase, Running: s.running, Ready: s.isReady(), Outdated: s.outdated, Withdrawn: s.withdrawn,
		LeftOut: s.leftOut != "", Cause: s.cause, Failure: j.failure(failed), Node: s.nodeID.Bytes(),
	}
	if s.task != nil {
		status.Task = s.task.ID.Bytes()
	}
	if s.successor != nil {
		status.Successor = s.successor.ID.Bytes()
	}
	j.Slots = append(j.Slots, status)
}

// count adds a slot that should have a task to the counts and the reason. It returns the task for the failure of the slot, or nil.
func (j *judge) count(s *slotState) (failed *slot.Task) {
	j.readLoopback(s)
	isLeftOut, isUpdated := s.leftOut != "", s.isReady() && !s.outdated
	j.Ready += oneIf(s.isReady())
	j.Updated += oneIf(isUpdated)
	j.Status.Completed += oneIf(s.phase == SlotCompleted)
	j.Status.LeftOut += oneIf(isLeftOut)
	j.Outdated += oneIf(s.outdated && !isLeftOut && holds(s.task))
	j.Absent += oneIf(isLeftOut && !s.running || s.isExcused && !holds(s.task))
	j.excused += oneIf(s.isExcused && !s.running && s.phase != SlotCompleted)
	if s.isReady() {
		j.ReadySince = max(j.ReadySince, cmp.Or(s.task.RanAt, s.task.ObservedAt), s.task.Readiness.GetAt())
	}
	if isLeftOut && len(j.LeftOutCauses) < maxLeftOutCauses {
		j.LeftOutCauses = append(j.LeftOutCauses, s.leftOut)
	}
	if failed = s.culprit; failed == nil && (!isUpdated || j.isJob && s.phase != SlotCompleted) {
		failed = j.newestFailure(s.tasks, func(t *slot.Task) bool { return t.Revision == j.target })
	}
	j.blameSlot(s, failed)
	return failed
}

func oneIf(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}
