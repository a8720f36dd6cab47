package orchestrate

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A history is a service with its store and its agents, which changes by random steps. Node 3 has no faults.
type history struct {
	Situation
	t    *rapid.T
	made int
	// canaries is the number of canaries of each update.
	canaries uint64
	// pinned is true if a volume holds the tasks of revision 1 on their nodes.
	pinned bool
	// faults has the state in which the tasks of a broken revision end, PENDING if they find no node, or STARTING if they
	// never pass their check and are withdrawn.
	faults map[uint64]taskstate.State
	// silent is a node that is Ready, but sends no heartbeat now, or zero.
	silent id.ID
	// deleted has the tasks that a history of 1 would not contain.
	deleted map[id.ID]bool
}

func drawHistory(t *rapid.T) *history {
	s := svc(rapid.Uint64Range(1, 4).Draw(t, "replicas"))
	s.LastRevision = 1
	s.Spec.Update = &modelv1.UpdateConfig{
		Parallelism:     rapid.Uint64Range(0, 3).Draw(t, "parallelism"),
		FailureAction:   modelv1.FailureAction(rapid.IntRange(1, 3).Draw(t, "action")),
		Order:           modelv1.UpdateOrder(rapid.IntRange(0, 2).Draw(t, "order")),
		Wait:            modelv1.UpdateWait(rapid.IntRange(1, 2).Draw(t, "wait")),
		MaxFailureRatio: rapid.SampledFrom([]float64{0, 0, 0.5}).Draw(t, "ratio"),
		Monitor:         5 * second,
	}
	s.Spec.Rollback = proto.CloneOf(s.Spec.Update)
	s.Spec.Restart.MaxAttempts = rapid.SampledFrom([]uint64{0, 3}).Draw(t, "attempts")
	s.Spec.Restart.Window = rapid.SampledFrom([]int64{0, 20 * second}).Draw(t, "window")
	s.Spec.Restart.MaxDelay = rapid.SampledFrom([]int64{0, 20 * second}).Draw(t, "longest delay")
	switch rapid.IntRange(0, 4).Draw(t, "mode") {
	case 3:
		s.Spec.Exclusive = true
	case 4:
		global(s)
	}
	if replicas := s.Spec.GetReplicated().GetReplicas(); replicas > 1 {
		minAvailable(rapid.Uint64Range(0, replicas-1).Draw(t, "minimum"))(s)
	}
	s.Spec.MayStopLastTask = s.Spec.GetMinAvailable() == 0 && rapid.IntRange(0, 3).Draw(t, "may stop the last task") == 3
	h := &history{t: t, faults: make(map[uint64]taskstate.State), deleted: make(map[id.ID]bool),
		Situation: Situation{Service: s, Nodes: nodes(), Now: epoch, Holds: true, TrustsProof: rapid.Bool().Draw(t, "trusts a proof")}}
	h.Prospect = func(task id.ID, revision uint64) Prospect {
		if h.faults[revision] == taskstate.Pending || revision == 1 && h.task(task).Kept && !h.task(task).Movable {
			return NoRoom
		}
		return HasNode
	}
	h.pinned = !s.Spec.GetExclusive() && s.Spec.GetGlobal() == nil && rapid.Bool().Draw(t, "pinned")
	overlaps := !h.pinned && rapid.Bool().Draw(t, "may overlap")
	h.Heard = func(node, _ id.ID) bool { return node != h.silent }
	h.MayOverlap = func(id.ID) bool { return overlaps }
	h.settle()
	return h
}

func (h *history) tick() int64 {
	h.Now = h.Now.Add(time.Millisecond)
	return h.Now.UnixNano()
}

func (h *history) serves(t Task) bool {
	return taskstate.Available(t.Observed, t.Readiness) && t.Desired == taskstate.Running && h.Nodes[t.Node].ready()
}

func (h *history) isPrepared(t Task) bool {
	return h.serves(t) || t.Desired == taskstate.Ready && t.Observed == taskstate.Ready && h.Nodes[t.Node].ready()
}

func sameSlot(a, b Task) bool { return a.Slot == b.Slot && (a.Slot != 0 || a.Node == b.Node) }

func (h *history) count(ok func(Task) bool) (n int) {
	for _, t := range h.Tasks {
		if ok(t) {
			n++
		}
	}
	return n
}

func (h *history) task(x id.ID) *Task {
	return &h.Tasks[slices.IndexFunc(h.Tasks, func(t Task) bool { return t.ID == x })]
}

// plan checks and applies one plan. It reports whether the plan has changed anything.
func (h *history) plan() bool {
	now := h.tick()
	for i := range h.Tasks {
		t := &h.Tasks[i]
		t.MayRun = t.MayRun && !t.Ended() && !h.Nodes[t.Node].down()
		outlasts := t.Wanted() && !t.Ended() && h.Nodes[t.Node].down() && !h.Service.GetSpec().GetExclusive()
		pinned := h.pinned && t.Revision == 1
		t.Kept = outlasts && (t.Observed == taskstate.Running || pinned && t.Observed == taskstate.Starting)
		t.Movable = t.Kept && !pinned && t.Slot != 0
		if n := h.Nodes[t.Node]; t.Slot == 0 || pinned || n.State != modelv1.NodeState_NODE_STATE_UNKNOWN {
			t.SilentSince = 0
		} else if t.SilentSince == 0 {
			t.SilentSince = now
		}
	}
	r := h.planWithAndWithoutHistory()
	if len(r.Slots) > 0 || r.Service != nil {
		h.t.Logf("%s: %s | %s", h.Now.Sub(epoch), show(r), r.Service.GetUpdate().GetMessage())
	}
	if r.Service != nil {
		h.checkEvidence(r.Service)
		h.Service = r.Service
	}
	drained, serving, available := 0, h.count(h.serves), h.availableSlots()
	for _, plan := range r.Slots {
		h.checkRevision(plan)
		for _, u := range plan.Updates {
			if h.checkUpdate(*h.task(u.Task), u) {
				drained++
			}
		}
		for _, u := range plan.Updates {
			applyUpdate(h.task(u.Task), u, now)
		}
		if plan.Create != 0 {
			h.create(plan, r.Nodes[plan.Slot])
		}
	}
	h.checkMinimum(r, available)
	h.checkLastTask(r, available)
	if drained > 0 && drained == serving && h.Service.GetSpec().GetReplicated().GetReplicas() > 1 && !h.Service.GetSpec().GetMayStopLastTask() {
		h.t.Fatalf("a drain stops the last task that serves: %s", show(r))
	}
	return r.Service != nil || len(r.Slots) > 0
}

// planWithAndWithoutHistory checks that the deleted tasks change no plan, and deletes all that the plan allows.
func (h *history) planWithAndWithoutHistory() Result {
	whole, short := h.Situation, h.Situation
	whole.Tasks = slices.Clone(h.Tasks)
	short.Tasks = slices.DeleteFunc(slices.Clone(h.Tasks), func(t Task) bool { return h.deleted[t.ID] })
	r, other := Plan(whole), Plan(short)
	describe := func(r Result) string {
		text := fmt.Sprint(r.Wake, r.Service.GetUpdate())
		for _, plan := range r.Slots {
			if plan.Updates = slices.DeleteFunc(slices.Clone(plan.Updates), func(u TaskUpdate) bool { return h.deleted[u.Task] }); len(plan.Updates) > 0 || plan.Create != 0 {
				text += fmt.Sprint(plan.Slot, plan.Node, plan.Updates, plan.Create, plan.Role, plan.Memory, plan.Interrupted)
			}
		}
		return text
	}
	if describe(r) != describe(other) || !reflect.DeepEqual(r.LastChoices, other.LastChoices) {
		h.t.Fatalf("with a history of 1, the plan is\n%s %v, want\n%s %v", describe(other), other.LastChoices, describe(r), r.LastChoices)
	}
	for _, t := range short.Tasks {
		h.deleted[t.ID] = (t.Ended() || t.Node.IsZero()) && t.Desired == taskstate.Shutdown && !slices.Contains(other.Needed, t.ID)
	}
	return r
}

// checkUpdate checks the change of one task. It reports whether a drain stops a task that serves, before its deadline.
func (h *history) checkUpdate(t Task, u TaskUpdate) bool {
	beside := func(ok func(Task) bool) bool {
		return h.count(func(o Task) bool { return sameSlot(o, t) && o.ID != t.ID && ok(o) }) > 0
	}
	n := h.Nodes[t.Node]
	switch {
	case u.Desired == taskstate.Shutdown && t.Kept && t.Role == roleIncumbent && !n.drained():
		isOutdated := func(o Task) bool {
			return t.Movable && o.Wanted() && !o.Node.IsZero() && o.Revision != h.Service.GetTarget()
		}
		if !beside(h.isPrepared) && (t.Revision == h.Service.GetTarget() || !beside(isOutdated)) {
			h.t.Fatalf("the kept task %+v stops without a prepared successor", t)
		}
	case u.Desired == taskstate.Running && t.Held():
		if beside(func(o Task) bool {
			return !o.Ended() && !o.Held() && !o.Node.IsZero() && !h.Nodes[o.Node].down() && (o.MayRun || !h.Service.GetSpec().GetExclusive())
		}) {
			h.t.Fatalf("task %+v is released while another one may run", t)
		}
		if h.Service.GetSpec().GetExclusive() && beside(func(o Task) bool { return !o.Held() && o.CreatedIndex > t.CreatedIndex }) {
			h.t.Fatalf("task %+v is released after one with a higher fencing token", t)
		}
	case u.Desired == taskstate.Shutdown && h.serves(t) && (!n.drained() || n.LeaveBy > h.Now.UnixNano()) && (t.MayRun || !h.Service.GetSpec().GetExclusive()):
		if t.Role == roleIncumbent && !beside(h.isPrepared) {
			h.t.Fatalf("task %+v stops without a prepared successor", t)
		}
		return n.drained()
	case u.Desired == taskstate.Shutdown && t.Role == roleIncumbent && taskstate.Withdrawn(t.Observed, t.Readiness) && n.ready() && !n.drained() &&
		(t.MayRun || !h.Service.GetSpec().GetExclusive()):
		if !beside(func(o Task) bool { return o.Wanted() && !o.Ended() }) {
			h.t.Fatalf("the withdrawn task %+v stops without a successor", t)
		}
	}
	return false
}

// checkRevision checks that a new task has the target revision, or that of an incumbent of its slot. In a paused update, a
// slot whose incumbent was rejected may return to the revision that it has last started.
func (h *history) checkRevision(plan SlotPlan) {
	var last *Task
	for i := range h.Tasks {
		t := &h.Tasks[i]
		if sameSlot(*t, Task{Slot: plan.Slot, Node: plan.Node}) && t.Role == roleIncumbent && t.Desired < taskstate.Remove && (last == nil || t.Wanted() || !last.Wanted() && t.DesiredAt >= last.DesiredAt) {
			last = t
		}
	}
	paused := rollout.Of(h.Service).Paused
	if paused && last != nil && last.Observed == taskstate.Rejected && plan.Create == h.lastStartedRevision(plan) {
		return
	}
	if plan.Create != 0 && last != nil && plan.Create != last.Revision && (paused || plan.Create != h.Service.GetTarget()) {
		h.t.Fatalf("a new task has revision %d in a slot of revision %d: %v", plan.Create, last.Revision, h.Service)
	}
}

// lastStartedRevision returns the revision of the newest task in the slot of a plan whose program can have run, or 0.
func (h *history) lastStartedRevision(plan SlotPlan) uint64 {
	for _, t := range slices.Backward(h.Tasks) {
		if sameSlot(t, Task{Slot: plan.Slot, Node: plan.Node}) && !t.NeverStarted() {
			return t.Revision
		}
	}
	return 0
}

// checkEvidence checks that a revision becomes current only if it can run, or the service has no task.
func (h *history) checkEvidence(next *modelv1.Service) {
	if next.GetCurrent() != h.Service.GetCurrent() && h.faults[next.GetCurrent()] != 0 && h.count(h.serves) > 0 {
		h.t.Fatalf("the broken revision %d becomes current: %v", next.GetCurrent(), next)
	}
}

// create adds the new task of a plan. named is the node of a move, or zero.
func (h *history) create(plan SlotPlan, named id.ID) {
	h.made++
	now := h.Now.UnixNano()
	t := Task{ID: id.ID{0: 9, 14: byte(h.made >> 8), 15: byte(h.made)}, Node: plan.Node, Revision: plan.Create, Slot: plan.Slot, CreatedIndex: uint64(h.made),
		Role: plan.Role, Memory: plan.Memory, Interrupted: plan.Interrupted, Desired: taskstate.Running, Observed: taskstate.Assigned, CreatedAt: now, DesiredAt: now, ObservedAt: now}
	switch n := h.Nodes[cmp.Or(named, nodeN(1+h.made%3))]; {
	case !t.Node.IsZero():
	case h.faults[t.Revision] == taskstate.Pending:
		t.Observed = taskstate.Pending
	case n.ready() && !n.drained():
		t.Node = n.ID
	default:
		t.Node = nodeN(3)
	}
	if t.MayRun = h.Service.GetSpec().GetExclusive() && !t.Node.IsZero(); t.Held() {
		t.Desired = taskstate.Ready
	}
	h.Tasks = append(h.Tasks, t)
}

// act lets the agent of a task take one step, and reports whether it had one.
func (h *history) act(t *Task) bool {
	next, fault := min(t.Desired, taskstate.Shutdown), h.faults[t.Revision]
	switch {
	case t.Ended(), !h.Nodes[t.Node].ready():
		return false
	case !t.Wanted():
	case fault == taskstate.Rejected, fault == taskstate.Pending:
		next = taskstate.Rejected
	case t.Observed < taskstate.Ready: // also a task that is not held
		next = taskstate.Ready
	case fault == taskstate.Failed && next == taskstate.Running:
		next = fault
	case fault == taskstate.Starting && next == taskstate.Running:
		if t.Readiness != nil {
			return false
		}
		next = fault
		h.setWithdrawn(t, true)
	case t.Observed == next:
		return false
	}
	if t.Observed, t.ObservedAt = next, h.tick(); next == taskstate.Running {
		t.RanAt, t.Interrupted = t.ObservedAt, t.Interrupted && !t.Wanted()
	}
	return true
}

func (h *history) setWithdrawn(t *Task, withdrawn bool) {
	t.Readiness = &modelv1.Readiness{Sequence: t.Readiness.GetSequence() + 1, Withdrawn: withdrawn, At: h.tick()}
}

func (h *history) actAll() (acted bool) {
	for i := range h.Tasks {
		acted = h.act(&h.Tasks[i]) || acted
	}
	return acted
}

// settle lets planner and agents work for a minute and a half.
func (h *history) settle() {
	for range 15 {
		for rounds := 0; h.plan() || h.actAll(); rounds++ {
			if rounds == 200 {
				h.t.Fatal("the plans do not end")
			}
		}
		h.Now = h.Now.Add(6 * time.Second)
	}
}

func (h *history) edit(change func(s *modelv1.Service, now int64)) {
	h.Service = proto.CloneOf(h.Service)
	change(h.Service, h.tick())
	h.t.Logf("target %d: %v", h.Service.GetTarget(), h.Service.GetUpdate())
}

func (h *history) revise(fault taskstate.State) {
	h.edit(func(s *modelv1.Service, now int64) {
		Revise(s, s.GetLastRevision()+1, now)
		SetCanaries(s, h.canaries)
	})
	h.faults[h.Service.GetTarget()] = fault
}

// move moves a task as "ctl service balance" does, which refuses during an update.
func (h *history) move(t *Task) {
	r := rollout.Of(h.Service)
	if t.Slot == 0 || !h.serves(*t) || t.Role != roleIncumbent || r.InProgress || r.Paused {
		return
	}
	h.edit(func(s *modelv1.Service, now int64) {
		MoveTasks(s, []*modelv1.TaskMove{{Task: t.ID.Bytes(), Node: nodeN(1 + int(t.Node[15])%3).Bytes()}}, now)
	})
}

func (h *history) step() {
	node := h.Nodes[nodeN(rapid.IntRange(1, 2).Draw(h.t, "node"))]
	task := &h.Tasks[len(h.Tasks)-1-rapid.IntRange(0, min(7, len(h.Tasks)-1)).Draw(h.t, "task")]
	switch rapid.IntRange(0, 19).Draw(h.t, "step") {
	case 0, 1, 2, 3:
		h.actAll()
	case 4, 5:
		h.act(task)
	case 6, 7:
		h.Now = h.Now.Add(6 * time.Second)
	case 8:
		h.revise(rapid.SampledFrom([]taskstate.State{0, taskstate.Rejected, taskstate.Failed, taskstate.Pending, taskstate.Starting}).Draw(h.t, "fault"))
	case 9:
		h.edit(func(s *modelv1.Service, now int64) { _ = RollBack(s, now) }) // there may be no previous revision
	case 10:
		h.edit(func(s *modelv1.Service, now int64) { Resume(s, now) })
	case 11:
		node.Availability, node.LeaveBy = modelv1.Availability_AVAILABILITY_DRAIN, h.Now.Add(time.Minute).UnixNano()
		if h.Service.GetSpec().GetMinAvailable() > 0 { // a short deadline passes during a history
			node.LeaveBy = h.Now.Add(rapid.SampledFrom([]time.Duration{0, 5 * time.Second, time.Minute}).Draw(h.t, "deadline")).UnixNano()
			node.Forced = rapid.IntRange(0, 3).Draw(h.t, "force") == 3
		}
	case 12:
		node.Availability = modelv1.Availability_AVAILABILITY_ACTIVE
	case 13:
		node.State = modelv1.NodeState(rapid.IntRange(1, 3).Draw(h.t, "state"))
	case 14:
		if task.Observed == taskstate.Running {
			task.Observed, task.ObservedAt, task.HostLost = taskstate.Failed, h.tick(), rapid.Bool().Draw(h.t, "reboot")
		}
	case 15:
		h.edit(func(s *modelv1.Service, _ int64) {
			if mode := s.GetSpec().GetReplicated(); mode != nil {
				mode.Replicas = rapid.Uint64Range(1, 5).Draw(h.t, "scale")
			}
		})
	case 16:
		h.move(task)
	case 17, 18:
		if task.Observed == taskstate.Running && task.Wanted() {
			h.setWithdrawn(task, !task.Readiness.GetWithdrawn())
		}
	}
	h.Nodes[node.ID] = node
	if rapid.IntRange(0, 3).Draw(h.t, "silence") == 3 {
		h.silent = node.ID
	}
	h.plan()
	h.silent = id.ID{}
}

func TestEachStepOfAHistoryKeepsTheInvariants(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		h := drawHistory(t)
		for range 80 {
			h.step()
		}
		h.Nodes = nodes()
		h.settle()
		h.revise(0)
		h.settle()
		want := int(h.Service.GetSpec().GetReplicated().GetReplicas())
		if want > 0 && uint64(want) <= h.Service.GetSpec().GetMinAvailable() { // after scaling
			h.checkBlock()
			h.edit(func(s *modelv1.Service, _ int64) { minAvailable(uint64(want - 1))(s) })
			h.settle()
		}
		if h.Service.GetSpec().GetGlobal() != nil {
			want = len(h.Nodes)
		}
		got := h.count(func(t Task) bool { return h.serves(t) && t.Revision == h.Service.GetTarget() })
		if others := h.count(func(t Task) bool { return t.Wanted() }) - got; got != want || others != 0 || h.Service.GetCurrent() != h.Service.GetTarget() {
			t.Errorf("%d tasks run the target beside %d others, want %d and none: %v", got, others, want, h.Service)
		}
	})
}

func TestAnUpdateWhoseTasksNeverPassTheirCheckEnds(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		h := drawHistory(t)
		for i := range h.Tasks {
			h.setWithdrawn(&h.Tasks[i], rapid.Bool().Draw(t, "withdrawn"))
		}
		h.revise(taskstate.Starting)
		h.settle()
		// An update that tolerates failures goes on until it has reached the minimum.
		atMinimum := h.Service.GetUpdate().GetBlocked() != "" && uint64(len(h.availableSlots())) <= max(h.Service.GetSpec().GetMinAvailable(), 1)
		if r := rollout.Of(h.Service); r.InProgress && !atMinimum || h.Service.GetCurrent() != 1 {
			t.Errorf("got %v, want an update that is paused, rolled back or blocked", h.Service)
		}
	})
}

func TestARevisionThatCannotBePreparedStopsNoTaskAndBlocksNoDrain(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		h := drawHistory(t)
		want := len(h.Tasks)
		h.revise(rapid.SampledFrom([]taskstate.State{taskstate.Rejected, taskstate.Pending}).Draw(t, "fault"))
		h.settle()
		if got := h.count(func(t Task) bool { return h.serves(t) && t.CreatedIndex <= uint64(want) }); got != want {
			t.Fatalf("%d of %d tasks still serve", got, want)
		}
		deadline := rapid.SampledFrom([]time.Duration{0, time.Hour}).Draw(t, "deadline")
		h.Nodes = nodes(nil, func(n *Node) {
			drain(n)
			n.LeaveBy = h.Now.Add(deadline).UnixNano()
		})
		if h.settle(); h.Service.GetSpec().GetGlobal() != nil {
			want--
		}
		if got := h.count(func(t Task) bool { return h.serves(t) && t.Node != nodeN(2) }); got != want {
			t.Errorf("%d of %d slots serve on the other nodes after a drain", got, want)
		}
	})
}
