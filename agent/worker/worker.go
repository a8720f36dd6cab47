// Package worker runs the tasks that the managers assigned to this node, and journals
// them.
//
// It owns the journal, the assigned set and the tasks' runners, and it alone removes
// containers. It never applies an index lower than the current one, and accepts another
// history only with a manager's proof (see "Assignment order" in ordering-rules.md).
// Package session receives the messages and sends the reports; package task handles the
// life of a single task.
//
// Invariants:
//   - The worker prepares and starts a task only after it has journaled the assignment,
//     in one commit with the message's (history, index). While the journal cannot be
//     written, it still applies orders to stop and remove tasks.
//   - It removes a container only if the container is labelled with this cluster and
//     node, and a complete set that is not older than the container's task does not
//     contain the task. After a change of history it removes no container for one lease.
//   - It journals an exit before it reports the exit, unless the disk fails or is slow.
//   - No method waits for the disk longer than commitPatience.
//   - It reports the end of a task of an exclusive service only when no process of its container is left.
//   - When Run ends, the containers stay as they are.
package worker

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/task"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Config configures a Worker.
type Config struct {
	// Cluster and Node are the owner of the containers. Required.
	Cluster, Node id.ID
	// Hostname is the value for placeholders in templates.
	Hostname string
	// Runtime runs the containers. Required.
	Runtime exec.Runtime
	// EndGuard ends what is left of a task's container before the worker reports the end of the task, see
	// [exec.Guards]. May be nil.
	EndGuard func(ctx context.Context, task id.ID) (leaseEnd time.Time, err error)
	// ClusterVolumes mounts the cluster volumes of tasks. May be nil.
	ClusterVolumes ClusterVolumes
	// Journal stores the worker's state. The caller closes it after Run. Required.
	Journal *Journal
	// Report receives each new state of a task. When Run begins, it also receives each
	// state that no manager has acknowledged. It must not block. Required.
	Report func(task id.ID, status *modelv1.TaskStatus)
	// OnJournal receives the reason why the journal cannot be written, and nil when it
	// can be written again. It must not block. May be nil.
	OnJournal func(err error)
	// OnUnresponsive receives each change of what the node cannot observe, start or stop. It must not block. May be nil.
	OnUnresponsive func(diskHangs bool, tasks []*modelv1.UnresponsiveTask)
	// OnNetworks receives the complete network state from the managers, and the index of the
	// assignments that it belongs to: after each change, before the new tasks of the same
	// message start. The receiver must not change the state. It must not block. May be nil.
	OnNetworks func(state *dispatchv1.NetworkState, index uint64)
	// OnNetworksCopy receives the journal's copy of the network state from New, if there is
	// one. The copy may lack the newest tasks. Otherwise it is like OnNetworks.
	OnNetworksCopy func(state *dispatchv1.NetworkState, index uint64)
	// OnAvailable receives whether a task is available, if its health check can withdraw it: from New, and after each report of the task.
	// It must not block. May be nil.
	OnAvailable func(task id.ID, available bool)
	// OnHistory is called after the first assignments of another history have been applied. It must not
	// block. May be nil.
	OnHistory func()
	// OnGenerations receives the pinned volumes in a message of the managers, before its tasks start. complete is true if the
	// managers know the generation of no other volume. It must not block. May be nil.
	OnGenerations func(volumes []*dispatchv1.AssignedVolume, complete bool)
	// Relist is the period in which the worker compares the containers with the assigned
	// tasks. Zero means 30s.
	Relist time.Duration
	// Log receives the worker's log records. Required.
	Log *slog.Logger
}

// adoptTimeout limits how long Run waits for the runtime's list of containers at the
// start.
const adoptTimeout = 10 * time.Second

// A Worker holds the assigned set. Its methods are safe for concurrent use.
type Worker struct {
	cfg     Config
	journal *Journal

	// applying is a lock: one Apply runs at a time.
	applying chan struct{}
	// wake, sweep, networksChanged and networksUrgent wake Run's loops. Their capacity is 1.
	wake            chan struct{}
	sweep           chan struct{}
	networksChanged chan struct{}
	networksUrgent  chan struct{}
	// journaled is the network state in the journal. Only journalNetworks uses it.
	journaled *dispatchv1.NetworkState

	mu        sync.Mutex // guards the fields below; held for memory only
	history   id.ID
	index     uint64
	hold      time.Time   // no container is removed before this time
	applied   uint64      // see Applied
	unwritten []unwritten // oldest first
	session   uint64      // the last session counter used
	reserved  uint64      // session counters up to this one need no journal write
	managers  *cav1.ManagerList
	networks  nodeNetworks
	published map[id.ID][]*modelv1.PublishedPort // the ports of the routing mesh in networks, by service
	files     files
	templates map[templateKey]*dispatchv1.Template
	tasks     map[id.ID]*assigned
	runners   map[id.ID]*running
	removing  map[id.ID]bool
	// leftovers is true if a container without an assigned task may be running. It can write to a pinned volume
	// or listen on a port of the host. After a restore, the managers do not know such a container, so no task
	// that needs one of these starts.
	leftovers    bool
	hostStops    bool // see StopWithHost
	held         bool // see HoldTasks
	events       eventLog
	runtimeFault cause // see SetRuntimeFault
	runtimeClock clock
	// hasCompleteSet is true if this worker has applied a complete set of the managers.
	hasCompleteSet bool
}

// assigned is one task of the set.
type assigned struct {
	assignment *dispatchv1.Assignment
	template   *dispatchv1.Template
	status     *modelv1.TaskStatus // nil while the state is unknown
	acked      bool
	// createdAt is the time of the assignment, or that of the container's creation if the worker has adopted it.
	createdAt time.Time
	batch     *batch // has the first assignment; nil if the journal had it
}

// unknown reports whether this node has neither a template nor a container for the task.
// Such a task ended long ago, and the managers know its final state.
func (a *assigned) unknown() bool {
	return a.template == nil && a.status.GetState() < taskstate.Running &&
		a.assignment.GetDesired() <= taskstate.Complete
}

// isExclusive reports whether the task has a pinned volume or a port of the host, which no other container of this
// node may use.
func (a *assigned) isExclusive() bool {
	return len(a.assignment.GetVolumes())+len(a.template.GetTemplate().GetHostPorts()) > 0
}

// running is a task's runner while its goroutine runs.
type running struct {
	runner     *task.Runner
	controller exec.Controller
	spec       exec.Spec
	clocks     taskClocks // guarded by Worker.mu
	forceStop  func()     // only its first call has an effect
	stop       context.CancelFunc
	done       chan struct{} // closed when the goroutine ends
	late       bool          // the goroutine began while HoldTasks was in effect
}

// New returns a worker with the state that its journal holds.
func New(cfg Config) (*Worker, error) {
	if cfg.Runtime == nil || cfg.Journal == nil || cfg.Report == nil || cfg.Log == nil {
		return nil, errors.New("worker: runtime, journal, report and log are required")
	}
	if cfg.Relist == 0 {
		cfg.Relist = 30 * time.Second
	}
	if cfg.ClusterVolumes == nil {
		cfg.ClusterVolumes = noClusterVolumes{cfg.Runtime}
	}
	w := &Worker{
		cfg: cfg, journal: cfg.Journal,
		applying: make(chan struct{}, 1), wake: make(chan struct{}, 1), sweep: make(chan struct{}, 1),
		networksChanged: make(chan struct{}, 1), networksUrgent: make(chan struct{}, 1),
		tasks: make(map[id.ID]*assigned), runners: make(map[id.ID]*running), removing: make(map[id.ID]bool),
		files: newFiles(), events: newEventLog(),
	}
	c, err := w.journal.load()
	if err != nil {
		return nil, err
	}
	if err := w.restore(c); err != nil {
		return nil, err
	}
	w.cfg.ClusterVolumes.SetTasks(w.csiTasks())
	for t, a := range w.tasks { // before the copy, which can be older
		w.announceAvailability(t, a.status)
	}
	if w.cfg.OnNetworksCopy != nil && w.networks.state != nil {
		w.cfg.OnNetworksCopy(w.networks.state, w.networks.index)
	}
	w.journal.onFailureChange = w.journalChanged
	// This is also the first write: it shows whether the journal can be written before a
	// task starts.
	return w, w.reserveSessions()
}

// restore sets the worker's state from the journal's contents.
func (w *Worker) restore(c contents) error {
	history, err := id.FromBytes(c.head.GetHistory())
	if err != nil {
		return err
	}
	w.history, w.index, w.hold, w.leftovers = history, c.head.GetIndex(), c.hold, true
	w.session, w.reserved, w.managers, w.templates = c.session, c.session, c.managers, c.templates
	for t, a := range c.tasks {
		k, err := keyOf(a.GetService(), a.GetRevision())
		if err != nil {
			return err
		}
		w.tasks[t] = &assigned{
			assignment: a, template: c.templates[k],
			status: c.states[t].GetStatus(), acked: c.states[t].GetAcknowledged(), createdAt: time.Now(),
		}
	}
	if err := w.restoreNetworks(c.networks); err != nil {
		return err
	}
	w.applied = w.index
	for t := range c.states {
		if w.tasks[t] == nil { // a state written while its task was being dropped
			w.journal.queue(deleteRow(tableStates, t.Bytes()))
		}
	}
	return nil
}

// Run runs the assigned tasks until ctx ends. It first adopts the running containers.
// When it returns, only the containers are still running.
func (w *Worker) Run(ctx context.Context) error {
	defer close(w.events.ended)
	var all sync.WaitGroup
	defer all.Wait()
	w.resume(ctx, &all)
	all.Go(func() { w.watchTasks(ctx) })
	w.adopt(ctx)
	w.reportUnacknowledged()
	all.Go(func() { w.sweepLoop(ctx) })
	all.Go(func() { w.journalNetworks(ctx) })
	for {
		w.sync(ctx, &all)
		select {
		case <-ctx.Done():
			return nil // closing the journal writes the queue
		case <-w.wake:
		}
	}
}

// resume starts the runners of the tasks that ran. Their programs can have ended, and a sick runtime delays adopt.
func (w *Worker) resume(ctx context.Context, all *sync.WaitGroup) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for t, a := range w.tasks {
		if a.status.GetState() == taskstate.Running && !w.hostStops {
			w.start(ctx, all, t, a, false)
		}
	}
}

// adopt looks for containers of assigned tasks that an earlier agent started. If the
// runtime does not answer, each runner later checks its own container.
func (w *Worker) adopt(ctx context.Context) {
	ctx, stop := context.WithTimeout(ctx, adoptTimeout)
	defer stop()
	found, err := w.cfg.Runtime.List(ctx)
	if err != nil {
		w.cfg.Log.LogAttrs(ctx, exec.LogLevel(err), "listing the running containers failed, each task will check its own container", slog.Any("err", err))
		return
	}
	adopted := 0
	for _, c := range found {
		was, ok := w.status(c.Task)
		if !ok {
			continue
		}
		w.setCreated(c)
		if now := task.Adopt(was, c, time.Now()); now != was {
			w.recordState(ctx, c.Task, now) // reported below with the other unacknowledged states
		}
		if c.Running {
			adopted++
		}
	}
	if adopted > 0 {
		w.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "containers adopted", slog.Int("running", adopted))
	}
}

// sync starts a runner for every assigned task that has not ended, and passes the desired
// states to the runners. It stops the runners of tasks that are not assigned any more.
// While the journal cannot be written, the runners start no task. See also leftovers and HoldTasks.
func (w *Worker) sync(ctx context.Context, all *sync.WaitGroup) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for t, r := range w.runners {
		if w.tasks[t] == nil {
			r.stop()
		}
	}
	if ctx.Err() != nil {
		return
	}
	w.cfg.ClusterVolumes.SetTasks(w.csiTasks())
	failed := w.journal.Failure() != nil
	for t, a := range w.tasks {
		hold := failed || a.batch.pending() || w.leftovers && a.isExclusive() || w.awaitsGenerations(a)
		switch r := w.runners[t]; {
		case r != nil:
			r.runner.SetDesired(a.assignment.GetDesired())
			r.late = r.late && w.held
			r.runner.Hold(hold || r.late)
		case w.hostStops || w.removing[t] || taskstate.Terminal(a.status.GetState()) || a.unknown():
		default:
			w.start(ctx, all, t, a, hold || w.held)
		}
	}
}

// HoldTasks prevents the preparation and start of tasks that are assigned from now on, or allows them
// again. It takes effect before the worker applies the next assignments.
func (w *Worker) HoldTasks(hold bool) {
	w.mu.Lock()
	w.held = hold
	w.mu.Unlock()
	notify(w.wake)
}

// start starts a task's runner; the caller holds w.mu.
func (w *Worker) start(ctx context.Context, all *sync.WaitGroup, t id.ID, a *assigned, hold bool) {
	spec := w.spec(t, a)
	ctx, stop := context.WithCancel(ctx)
	controller := continuing{w.cfg.ClusterVolumes.Task(spec), func() bool { return w.onlyContinues(t) }}
	r := &running{controller: controller, spec: spec, late: w.held, stop: stop, done: make(chan struct{}), runner: task.NewRunner(task.Config{
		Name: spec.Name(), Controller: controller,
		Desired: a.assignment.GetDesired(), Status: a.status, MustBeReachable: a.assignment.GetMustBeReachable(), Log: w.cfg.Log,
		Report: func(ctx context.Context, s *modelv1.TaskStatus) { w.report(ctx, t, s) },
	})}
	r.forceStop = sync.OnceFunc(func() { all.Go(func() { w.forceStop(ctx, t, controller) }) })
	r.runner.Hold(hold)
	w.watchPorts(r)
	w.runners[t] = r
	all.Go(func() {
		defer close(r.done)
		defer stop()
		err := r.runner.Run(ctx)
		w.ended(t, r, err)
	})
}

// ended records that a runner's goroutine ends. It wakes the sweep if the runner has not
// brought its container to an end.
func (w *Worker) ended(t id.ID, r *running, err error) {
	w.mu.Lock()
	delete(w.runners, t)
	led := err == nil && w.tasks[t] != nil
	w.mu.Unlock()
	notify(w.wake)
	if !led {
		notify(w.sweep)
	}
}

// spec returns a task's specification for the runtime.
func (w *Worker) spec(t id.ID, a *assigned) exec.Spec {
	service, _ := id.FromBytes(a.assignment.GetService()) // Apply has checked it
	return exec.Spec{
		Cluster: w.cfg.Cluster, Node: w.cfg.Node, Task: t, Service: service,
		Slot: a.assignment.GetSlot(), Revision: a.assignment.GetRevision(), CreatedIndex: a.assignment.GetCreatedIndex(),
		ServiceName: a.template.GetServiceName(), ServiceLabels: a.template.GetServiceLabels(), OneOff: a.template.GetOneOff(),
		NodeHostname: cmp.Or(a.assignment.GetNodeHostname(), w.cfg.Hostname), Exclusive: a.template.GetExclusive(), Template: a.template.GetTemplate(), RegistryAuth: a.template.GetRegistryAuth(),
		Pins: pinsOf(a.assignment), ReadFile: w.fileReader(t), Team: func() *modelv1.TeamSpec { return w.newestAssignment(t, a).GetTeam() },
		MinStopGrace: func() time.Duration { return time.Duration(w.newestAssignment(t, a).GetStopGrace()) },
		History:      w.currentHistory,
		Assigned:     w.assignedSpec, ClusterVolumes: clusterVolumesOf(a.assignment), UnpacksEarly: a.assignment.GetUnpacksEarly(),
	}
}

func (w *Worker) currentHistory() id.ID {
	history, _ := w.Position()
	return history
}

// assignedSpec returns the specification of a task, or false if it is not assigned.
func (w *Worker) assignedSpec(t id.ID) (exec.Spec, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a := w.tasks[t]; a != nil {
		return w.spec(t, a), true
	}
	return exec.Spec{}, false
}

// newestAssignment returns the assignment of a task, which can change while its runner works. first applies if the task is
// not assigned any more.
func (w *Worker) newestAssignment(t id.ID, first *assigned) *dispatchv1.Assignment {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a := w.tasks[t]; a != nil {
		return a.assignment
	}
	return first.assignment
}

// pinsOf returns the pinned volumes of a task.
func pinsOf(a *dispatchv1.Assignment) map[string]exec.Pin {
	if len(a.GetVolumes()) == 0 {
		return nil
	}
	pins := make(map[string]exec.Pin, len(a.GetVolumes()))
	for _, v := range a.GetVolumes() {
		if x, err := id.FromBytes(v.GetId()); err == nil { // without its id, the runtime rejects the task
			pins[v.GetName()] = exec.Pin{ID: x, Used: v.GetUsed()}
		}
	}
	return pins
}

// notify wakes the receiver of a channel of capacity 1, unless a wake is already pending.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
