package worker

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const lease = 10 * time.Second

// fixture is a host with a worker that can be restarted, inside a synctest bubble.
type fixture struct {
	t             *testing.T
	dir           *os.Root
	kek           sealed.Secret
	cluster, node id.ID
	history       id.ID
	service       id.ID
	host          *exectest.Host

	*Worker
	journal  *Journal
	stop     context.CancelFunc
	ran      chan struct{}
	diskFull atomic.Bool // the runtime cannot remove containers
	listed   listCounter
	// readOnly makes the journal of the next started worker read-only.
	readOnly bool
	volumes  ClusterVolumes // of the next started worker

	mu            sync.Mutex
	journalErrors []error // arguments of OnJournal since the start
	reported      map[id.ID][]modelv1.TaskState
	networks      []receivedNetworks // arguments of OnNetworks and OnNetworksCopy since the start
	leaseEnd      time.Time          // result of EndGuard
	guardError    error              // as above
	diskHangs     bool               // last arguments of OnUnresponsive
	unresponsive  []*modelv1.UnresponsiveTask
	guardHangs    bool // EndGuard returns only when its context ends
}

// receivedNetworks are the arguments of a call of OnNetworks or OnNetworksCopy, and the number of
// containers at that time.
type receivedNetworks struct {
	state      *dispatchv1.NetworkState
	index      uint64
	copied     bool
	containers int
}

var discard = slog.New(slog.DiscardHandler)

// runtime returns the runtime of a newly started agent.
func (f *fixture) runtime() exec.Runtime {
	if f.host == nil {
		f.host = exectest.NewHost()
	}
	return fullDisk{slowLists{f.host.Runtime(f.cluster, f.node), &f.listed}, &f.diskFull}
}

// fullDisk is a runtime that cannot remove containers while its host's disk is full.
type fullDisk struct {
	exec.Runtime
	is *atomic.Bool
}

func (d fullDisk) Task(s exec.Spec) exec.Controller { return fullDiskTask{d.Runtime.Task(s), d.is} }

type fullDiskTask struct {
	exec.Controller
	is *atomic.Bool
}

func (t fullDiskTask) Remove(ctx context.Context) error {
	if t.is.Load() {
		return errors.New("no space left on device")
	}
	return t.Controller.Remove(ctx)
}

// withFixture runs a test with a running worker inside a synctest bubble.
func withFixture(t *testing.T, test func(t *testing.T, f *fixture)) {
	t.Helper()
	t.Parallel()
	dir, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dir.Close() })
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{
			t: t, dir: dir, kek: sealed.NewSecret(slices.Repeat([]byte{7}, 32)), cluster: id.New(), node: id.New(),
			history: id.New(), service: id.New(), host: exectest.NewHost(),
		}
		f.start()
		test(t, f)
		f.halt()
	})
}

// start starts the worker, as an agent does when it starts.
func (f *fixture) start() {
	f.t.Helper()
	j, err := OpenJournal(f.dir, f.kek, f.cluster, f.node)
	if err != nil {
		f.t.Fatal(err)
	}
	if f.readOnly {
		setReadOnly(f.t, j, true)
	}
	f.journalErrors, f.networks = nil, nil
	w, err := New(Config{
		Cluster: f.cluster, Node: f.node, Hostname: "h", Journal: j, ClusterVolumes: f.volumes,
		Runtime: f.runtime(), Report: f.report, OnJournal: f.onJournal, Log: discard,
		OnNetworks: f.onNetworks(false), OnNetworksCopy: f.onNetworks(true), EndGuard: f.endGuard, OnUnresponsive: f.onUnresponsive,
	})
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	f.Worker, f.journal, f.stop, f.ran = w, j, stop, make(chan struct{})
	f.reported = make(map[id.ID][]modelv1.TaskState)
	go func() {
		defer close(f.ran)
		if err := w.Run(ctx); err != nil {
			f.t.Errorf("run: %v", err)
		}
	}()
	synctest.Wait()
}

// halt stops the worker cleanly.
func (f *fixture) halt() {
	f.t.Helper()
	f.stop()
	<-f.ran
	if err := f.journal.Close(); err != nil && !f.readOnly {
		f.t.Error(err)
	}
}

// crash stops the worker without writing the queued changes.
func (f *fixture) crash() {
	f.t.Helper()
	f.Worker.journal.mu.Lock()
	f.Worker.journal.open = newBatch() // the queue is lost
	f.Worker.journal.mu.Unlock()
	f.halt()
}

func (f *fixture) report(task id.ID, status *modelv1.TaskStatus) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reported[task] = append(f.reported[task], status.GetState())
}

func (f *fixture) onJournal(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.journalErrors = append(f.journalErrors, err)
}

func (f *fixture) onNetworks(copied bool) func(state *dispatchv1.NetworkState, index uint64) {
	return func(state *dispatchv1.NetworkState, index uint64) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.networks = append(f.networks, receivedNetworks{state, index, copied, len(f.host.Tasks())})
	}
}

// lastNetworks returns the arguments of the last call of OnNetworks or OnNetworksCopy, and the
// number of calls since the start.
func (f *fixture) lastNetworks() (last receivedNetworks, calls int) {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if calls = len(f.networks); calls > 0 {
		last = f.networks[calls-1]
	}
	return last, calls
}

// failures returns the journal errors that the worker reported since its start.
func (f *fixture) failures() []error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.journalErrors)
}

// last returns the last reported state of a task.
func (f *fixture) last(task id.ID) modelv1.TaskState {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if r := f.reported[task]; len(r) > 0 {
		return r[len(r)-1]
	}
	return taskstate.New
}

// put returns the assignment of a task that was created at the given index.
func (f *fixture) put(task id.ID, created uint64, desired modelv1.TaskState) *dispatchv1.Assignment {
	return &dispatchv1.Assignment{
		Task: task.Bytes(), Service: f.service.Bytes(), Revision: 1, Slot: 1, Desired: desired, CreatedIndex: created,
	}
}

func (f *fixture) template(args ...string) *dispatchv1.Template {
	return &dispatchv1.Template{
		Service: f.service.Bytes(), Revision: 1, ServiceName: "web",
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "web", Args: args}},
	}
}

// complete returns a complete set at an index, with the template it needs.
func (f *fixture) complete(index uint64, put ...*dispatchv1.Assignment) *dispatchv1.Assignments {
	return &dispatchv1.Assignments{
		History: f.history.Bytes(), Index: index, Complete: true, Put: put,
		Templates: []*dispatchv1.Template{f.template()},
	}
}

func (f *fixture) apply(a *dispatchv1.Assignments) {
	f.t.Helper()
	if err := f.Apply(context.Background(), a, lease); err != nil {
		f.t.Fatalf("apply index %d: %v", a.GetIndex(), err)
	}
	synctest.Wait()
}

// waitForSweep waits until the worker has compared the containers with the assigned set.
func waitForSweep() {
	time.Sleep(time.Second)
	synctest.Wait()
}

func (f *fixture) wantContainers(what string, want ...id.ID) {
	f.t.Helper()
	slices.SortFunc(want, id.Compare)
	if got := f.host.Tasks(); !slices.Equal(got, want) {
		f.t.Errorf("%s: containers of tasks %v, want %v", what, got, want)
	}
}

func (f *fixture) wantLast(what string, task id.ID, want modelv1.TaskState) {
	f.t.Helper()
	if got := f.last(task); got != want {
		f.t.Errorf("%s: reported %s, want %s", what, taskstate.Name(got), taskstate.Name(want))
	}
}

// startUnassigned starts a container on the host that is not assigned to any worker.
func (f *fixture) startUnassigned(cluster, node id.ID, created uint64) id.ID {
	f.t.Helper()
	spec := exec.Spec{
		Cluster: cluster, Node: node, Task: id.New(), Service: f.service, CreatedIndex: created,
		Template: f.template().GetTemplate(),
	}
	c := f.host.Runtime(cluster, node).Task(spec)
	ctx := context.Background()
	if err := c.Prepare(ctx); err != nil {
		f.t.Fatal(err)
	}
	if err := c.Start(ctx); err != nil {
		f.t.Fatal(err)
	}
	return spec.Task
}
