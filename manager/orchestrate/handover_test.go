package orchestrate

import (
	"cmp"
	"math"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// heldSuccessor makes t a held task of the update that its node has prepared.
func heldSuccessor(t *Task) {
	createdDuringUpdate(t)
	t.Revision, t.Role, t.Desired, t.Observed = 2, roleHeld, taskstate.Ready, taskstate.Ready
}

// drainSuccessor is heldSuccessor for a task of revision 1 on node 2.
func drainSuccessor(t *Task) {
	heldSuccessor(t)
	t.Revision, t.Node = 1, nodeN(2)
}

func justReleased(t *Task) { t.Observed, t.Interrupted = taskstate.Starting, true }

func shutDown(t *Task) { t.Desired, t.Observed = taskstate.Shutdown, taskstate.Shutdown }

func drainFor(seconds int64) func(*Node) {
	return func(n *Node) {
		drain(n)
		n.LeaveBy = epoch.UnixNano() + seconds*second
	}
}

func drainForEver(n *Node) {
	drain(n)
	n.LeaveBy = math.MaxInt64
}

func pausedUpdate(s *modelv1.Service) {
	updating()(s)
	s.Update.State = modelv1.UpdateState_UPDATE_STATE_PAUSED
}

func proven(s *modelv1.Service) { s.Update.ProvenAt = epoch.UnixNano() - second }

func parallelism(n uint64) func(*modelv1.Service) {
	return func(s *modelv1.Service) { s.Spec.Update.Parallelism = n }
}

// A handoverCase is one plan with held successors.
type handoverCase struct {
	name  string
	svc   *modelv1.Service
	tasks []Task
	nodes map[id.ID]Node
	// prospect and target are those of the revisions 1 and 2. Zero means HasNode.
	prospect, target, leaving Prospect
	restored                  uint64
	// with changes the rest of the situation. It may be nil.
	with func(*Situation)
	want string
	// state is the state of the update after the plan. Zero means that it is unchanged.
	state modelv1.UpdateState
}

func checkHandover(t *testing.T, tt handoverCase) Result {
	t.Helper()
	for i := range tt.tasks {
		tt.tasks[i].Role = cmp.Or(tt.tasks[i].Role, roleIncumbent)
	}
	if tt.nodes == nil {
		tt.nodes = nodes()
	}
	s := Situation{Service: tt.svc, Tasks: tt.tasks, Nodes: tt.nodes, Now: epoch, Holds: true, RestoredIndex: tt.restored,
		Prospect: func(_ id.ID, revision uint64) Prospect {
			return cmp.Or([]Prospect{tt.prospect, tt.target}[revision-1], HasNode)
		}, Leaving: func(id.ID) Prospect { return tt.leaving }}
	if tt.with != nil {
		tt.with(&s)
	}
	got := Plan(s)
	update, want := cmp.Or(got.Service, tt.svc).GetUpdate(), cmp.Or(tt.state, tt.svc.GetUpdate().GetState())
	if sorted(show(got)) != sorted(tt.want) || update.GetState() != want {
		t.Errorf("%s: plan %q, update %v; want %q, %v", tt.name, show(got), update, tt.want, want)
	}
	return got
}

func TestAnUpdatePreparesTheSuccessorFirst(t *testing.T) {
	t.Parallel()
	rejected := observed(taskstate.Rejected)
	continues := updating(action(modelv1.FailureAction_FAILURE_ACTION_CONTINUE))
	for _, tt := range []handoverCase{
		{name: "the slot whose turn it is gets a successor", svc: svc(2, updating()), tasks: []Task{newTask(1, 1), newTask(2, 2)}, want: "1: hold r2"},
		{name: "the old task serves during the pull", svc: svc(2, updating()), tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, heldSuccessor, observed(taskstate.Preparing))}},
		{name: "and while the successor has no node", svc: svc(2, updating()), tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, heldSuccessor, nowhere)}},
		{name: "and while the node of the successor is silent", svc: svc(1, updating()), tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, on(2))}, nodes: nodes(nil, unknown)},
		{name: "a lost successor is no failure", svc: svc(1, updating()), tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, on(2))}, nodes: nodes(nil, down), want: "1: stop 3"},
		{name: "a successor on a host that shuts down ends", svc: svc(1, updating()), tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, on(2))}, nodes: nodes(nil, pause), want: "1: stop 3"},
		{name: "the old task stops for a prepared successor", svc: svc(1, updating()), tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor)}, want: "1: stop 1"},
		{name: "the successor waits for its end", svc: svc(1, updating()), tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(3, 1, heldSuccessor)}},
		{name: "and is then released", svc: svc(1, updating()), tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, heldSuccessor)}, want: "1: take 3"},
		{name: "a rejection pauses the update and stops no task", svc: svc(1, updating()), tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, rejected)},
			want: "1: stop 3", state: modelv1.UpdateState_UPDATE_STATE_PAUSED},
		{name: "a rollback restarts no slot that never changed", svc: svc(2, updating(action(modelv1.FailureAction_FAILURE_ACTION_ROLLBACK))), want: "1: stop 3; 2: stop 4",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, heldSuccessor, rejected), newTask(4, 2, heldSuccessor)}, state: modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED},
		{name: "after a tolerated rejection, the other slots go first", svc: svc(2, continues), tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, heldSuccessor, rejected)}, want: "2: hold r2"},
		{name: "the next attempt follows the restart delay", svc: svc(1, continues), tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, rejected, observedAgo(2))}},
		{name: "without preparation, the old task stops first", svc: svc(1, updating(func(c *modelv1.UpdateConfig) { c.NoPrepare = true })),
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, nowhere)}, want: "1: stop 1, stop 3"},
		{name: "start-first takes over when it runs", svc: svc(1, updating(startFirst)), want: "1: stop 1, take 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, createdDuringUpdate, revision(2), func(t *Task) { t.Role = roleOverlapping })}},
		{name: "a pause after the stop gives the slot a successor of its own revision", svc: svc(1, pausedUpdate),
			tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(3, 1, heldSuccessor)}, want: "1: hold r1, stop 3"},
		{name: "a successor from before a restore stops no task", svc: svc(1, updating()), restored: 5, tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor)}, want: "1: stop 3"},
		{name: "an exclusive successor does not follow a newer task", svc: svc(1, exclusive, updating()), want: "1: stop 3",
			tasks: []Task{newTask(3, 1, mayRun, heldSuccessor), newTask(4, 1, mayRun)}},
		{name: "an exclusive successor waits for the lease of a lost node", svc: svc(1, exclusive, updating()), nodes: nodes(down),
			tasks: []Task{newTask(1, 1, mayRun, stoppedJustNow), newTask(3, 1, mayRun, heldSuccessor, on(2))}},
	} {
		checkHandover(t, tt)
	}
}

func TestASlotKeepsItsRevisionUntilTheUpdateIsProven(t *testing.T) {
	t.Parallel()
	waits := func(t *Task) { heldSuccessor(t); nowhere(t) }
	for _, tt := range []handoverCase{
		{name: "a lost task outside its turn", svc: svc(2, updating()), nodes: nodes(nil, down), want: "2: make r1, stop 2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 1, waits)}},
		{name: "the same after the proof", svc: svc(2, updating(), proven), nodes: nodes(nil, down), want: "2: make r2, stop 2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 1, waits)}},
		{name: "unless only its own revision has room", svc: svc(2, updating(), proven), nodes: nodes(nil, down), target: NoRoom, want: "2: make r1, stop 2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 1, waits)}},
		{name: "a target without proof gets no vacant slot for its room", svc: svc(2, updating()), nodes: nodes(nil, down), prospect: NoRoom, want: "2: make r1, stop 2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 1, waits)}},
		{name: "a crash beside a successor without a node", svc: svc(1, updating()), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, observed(taskstate.Failed)), newTask(3, 1, waits)}},
		{name: "a crash beside a successor that its node prepares", svc: svc(1, updating()), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, observed(taskstate.Failed), func(t *Task) { t.RanAt = t.CreatedAt }), newTask(3, 1, heldSuccessor, observed(taskstate.Preparing))}},
		{name: "but no task that has never run", svc: svc(1, updating()),
			tasks: []Task{newTask(1, 1, observed(taskstate.Rejected)), newTask(3, 1, heldSuccessor, observed(taskstate.Preparing))}},
		{name: "never in a rollback", svc: svc(2, mayStopLast, updating(), func(s *modelv1.Service) { s.Update.State = modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED }),
			tasks: []Task{newTask(1, 1), newTask(2, 2, observed(taskstate.Failed)), newTask(3, 1, waits)}, want: "2: make r2, stop 2"},
		{name: "a drain in a paused update", svc: svc(1, pausedUpdate), want: "1: make r1",
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, failedAttempt, replaced, func(t *Task) { t.Role = roleOverlapping })}},
	} {
		checkHandover(t, tt)
	}
}

func TestAnUpdateCompletesOnlyOnEvidence(t *testing.T) {
	t.Parallel()
	continues := updating(action(modelv1.FailureAction_FAILURE_ACTION_CONTINUE))
	ran := func(seconds int64) func(*Task) {
		return func(t *Task) { t.Revision, t.RanAt = 2, epoch.UnixNano()-seconds*second }
	}
	for _, tt := range []handoverCase{
		{name: "all nodes are silent", svc: svc(0, global, updating()), nodes: nodes(unknown, pause, unknown), tasks: []Task{newTask(1, 0), newTask(2, 0, on(2))}},
		{name: "one node has run it", svc: svc(0, global, updating()), nodes: nodes(unknown, nil, unknown), state: modelv1.UpdateState_UPDATE_STATE_COMPLETED,
			tasks: []Task{newTask(1, 0), newTask(2, 0, on(2), createdDuringUpdate, ran(5))}},
		{name: "attempts are left", svc: svc(1, continues), tasks: []Task{newTask(1, 1, failedAttempt)}, want: "1: make r2, stop 1"},
		{name: "no attempt is left", svc: svc(1, continues, neverRestart), tasks: []Task{newTask(1, 1, failedAttempt)}, state: modelv1.UpdateState_UPDATE_STATE_PAUSED},
		{name: "a continued update monitors the task from before", svc: svc(2, updating(monitored(5))), tasks: []Task{newTask(1, 1, ran(2)), newTask(2, 2)}},
		{name: "and pauses if that fails", svc: svc(2, updating(monitored(5))), state: modelv1.UpdateState_UPDATE_STATE_PAUSED,
			tasks: []Task{newTask(1, 1, ran(4), observed(taskstate.Failed), observedAgo(0)), newTask(2, 2)}},
	} {
		checkHandover(t, tt)
	}
}

func TestADrainHandsOverUntilItsDeadline(t *testing.T) {
	t.Parallel()
	draining, both := nodes(drainFor(60)), func() []Task { return []Task{newTask(1, 1), newTask(2, 2)} }
	for _, tt := range []handoverCase{
		{name: "one slot after the other", svc: svc(2), nodes: draining, tasks: both(), want: "1: hold r1"},
		{name: "in the order of the service", svc: svc(2, startsFirst), nodes: draining, tasks: both(), want: "1: overlap r1"},
		{name: "the next one waits until the first runs", svc: svc(2), nodes: draining, tasks: []Task{newTask(2, 2), newTask(3, 1, on(2), justReleased)}},
		{name: "a task that ended in a reboot delays nothing", svc: svc(2), nodes: draining, want: "1: stop 3, make r1; 2: hold r1",
			tasks: []Task{newTask(2, 2), newTask(3, 1, on(2), observed(taskstate.Failed), hostLost)}},
		{name: "a slot in its restart delay delays nothing", svc: svc(2), nodes: draining, want: "2: hold r1",
			tasks: []Task{newTask(2, 2), newTask(3, 1, on(2), observed(taskstate.Failed), observedAgo(1))}},
		{name: "one of several stays", svc: svc(2, parallelism(0)), nodes: draining, want: "1: stop 1",
			tasks: append(both(), newTask(3, 1, drainSuccessor), newTask(4, 2, drainSuccessor))},
		{name: "a rejected successor is tried again", svc: svc(1, neverRestart), nodes: draining, want: "1: hold r1, stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, observed(taskstate.Rejected))}},
		{name: "after a pause", svc: svc(1), nodes: draining, tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, observed(taskstate.Rejected), observedAgo(1))}},
		{name: "the end of the drain ends the successor", svc: svc(1), tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor)}, want: "1: stop 3"},
		{name: "all stop at the deadline", svc: svc(2), nodes: nodes(drainFor(0)), tasks: append(both(), newTask(3, 1, drainSuccessor, observed(taskstate.Preparing))), want: "1: stop 1; 2: stop 2"},
		{name: "a task without room serves", svc: svc(1), nodes: draining, prospect: NoRoom, tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, nowhere)}},
		{name: "a task without a node waits for the others", svc: svc(1), nodes: draining, prospect: NoNode, leaving: NoRoom, tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, nowhere)}},
		{name: "and then stops", svc: svc(1), nodes: draining, prospect: NoNode, leaving: NoNode, tasks: []Task{newTask(1, 1)}, want: "1: stop 1"},
		{name: "but not without a deadline", svc: svc(1), nodes: nodes(drainForEver), prospect: NoNode, leaving: NoNode, tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, nowhere)}},
		{name: "a global task waits for all others", svc: svc(0, global), nodes: nodes(drainFor(60), pause, pause), leaving: NoNode, tasks: []Task{newTask(1, 0)}},
		{name: "and then stops", svc: svc(0, global), nodes: nodes(drainFor(60), pause, pause), tasks: []Task{newTask(1, 0)}, want: "node 1: remove 1"},
		{name: "it does not wait for an update", svc: svc(2, updating()), nodes: draining, want: "2: hold r1",
			tasks: []Task{newTask(1, 1, on(2)), newTask(2, 2), newTask(3, 1, heldSuccessor, nowhere)}},
		{name: "nor an update for it", svc: svc(2, updating()), nodes: draining, want: "2: stop 2, make r2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, nowhere), newTask(3, 1, drainSuccessor)}},
		{name: "together they interrupt one slot", svc: svc(3, updating()), nodes: draining, want: "1: stop 1",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 3, on(2)), newTask(4, 1, drainSuccessor), newTask(5, 2, heldSuccessor, on(2))}},
		{name: "until it runs", svc: svc(3, updating()), nodes: nodes(),
			tasks: []Task{newTask(2, 2, on(2)), newTask(3, 3, on(2)), newTask(4, 1, justReleased), newTask(5, 2, heldSuccessor, on(2))}},
		{name: "a sibling that restarts changes nothing", svc: svc(3, updating()), nodes: draining, tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)),
			newTask(3, 3, on(2), observed(taskstate.Preparing)), newTask(4, 1, drainSuccessor, observed(taskstate.Preparing)), newTask(5, 2, heldSuccessor, nowhere)}},
		{name: "a rejected successor is tried again during an update without a node", svc: svc(1, updating()), nodes: draining, target: NoNode, want: "1: hold r1, stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, observed(taskstate.Rejected))}},
		{name: "an update that finds no room leaves a task its revision", svc: svc(1, updating(), proven), nodes: draining, target: NoRoom, tasks: []Task{newTask(1, 1)}, want: "1: hold r1"},
		{name: "a slot without room takes no turn", svc: svc(2), nodes: draining, tasks: append(both(), newTask(3, 1, drainSuccessor, nowhere)), want: "2: hold r1"},
		{name: "it does not wait for the pull of an update", svc: svc(1, updating()), nodes: draining, want: "1: stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, on(2), observed(taskstate.Preparing))}},
		{name: "unless only that has a node", svc: svc(1, updating()), nodes: draining, prospect: NoNode,
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, on(2), observed(taskstate.Preparing))}},
		{name: "an update can give a task the room that it lacks", svc: svc(1, updating()), nodes: nodes(drainForEver), prospect: NoRoom, want: "1: hold r2, stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, nowhere)}},
	} {
		checkHandover(t, tt)
	}
}

func TestAScaleDownLeavesAnEvenSpread(t *testing.T) {
	t.Parallel()
	zones := func(node id.ID) []string { return []string{strings.Repeat("z", int(node[15])/3)} } // node 3 is alone in its zone
	for _, tt := range []struct {
		name string
		Situation
		want string
	}{
		{"over the nodes", Situation{}, "2: remove 2; 4: remove 4; 5: remove 5"},
		{"over the zones", Situation{Zones: zones}, "2: remove 2; 3: remove 3; 5: remove 5"},
		{"but keeps the lowest slots with data", Situation{SlotsHaveData: true}, "3: remove 3; 4: remove 4; 5: remove 5"},
	} {
		tt.Service, tt.Nodes, tt.Now = svc(2), nodes(), epoch
		tt.Tasks = []Task{newTask(1, 1), newTask(2, 2), newTask(3, 3, on(2)), newTask(4, 4, on(3)), newTask(5, 5, on(2))}
		if got := show(Plan(tt.Situation)); got != tt.want {
			t.Errorf("%s: plan %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestAGlobalSlotIsInterruptedAtItsReleaseOnANodeThatRefusesItsOldRevision(t *testing.T) {
	t.Parallel()
	r := Plan(Situation{Service: svc(0, global, updating()), Nodes: nodes(func(*Node) {}, func(*Node) {}, drain), Now: epoch, Holds: true,
		Tasks: []Task{newTask(1, 0, shutDown, func(t *Task) { t.Interrupted = true }), newTask(2, 0, on(2)), newTask(3, 0, heldSuccessor), newTask(4, 0, heldSuccessor, on(2))},
		ViolatedConstraint: func(revision uint64, node id.ID) string {
			if revision == 1 && node == nodeN(1) {
				return "node.labels.disk == ssd"
			}
			return ""
		}})
	if len(r.Slots) != 1 || r.Slots[0].Updates[0] != (TaskUpdate{Task: taskN(3), Desired: taskstate.Running, Interrupted: true}) {
		t.Errorf("plan %q, want only the release of task 3", show(r))
	}
}

func TestOnlyAChoiceAmongRunningTasksNeedsTheZones(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "no slot goes", svc: svc(2), tasks: []Task{newTask(1, 1), newTask(2, 2)}},
		{name: "all go", svc: svc(0), want: "1: remove 1; 2: remove 2", tasks: []Task{newTask(1, 1), newTask(2, 2)}},
		{name: "none runs", svc: svc(1), want: "2: remove 2", tasks: []Task{newTask(1, 1, isStarting), newTask(2, 2, isStarting)}},
	} {
		tt.with = func(s *Situation) {
			s.Zones = func(id.ID) []string { t.Errorf("%s: the plan asks for zones", tt.name); return nil }
		}
		checkHandover(t, tt)
	}
}
