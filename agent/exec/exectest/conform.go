package exectest

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A ConformanceConfig provides what the conformance test needs of a runtime: hosts, and templates for
// containers with a known behaviour.
type ConformanceConfig struct {
	// Host prepares a host without containers. It returns a function that creates its
	// runtimes, as Host.Runtime does, and the network that these use. Another call of the
	// function with the same ids returns the runtime of a restarted agent.
	Host func(t *testing.T) (func(cluster, node id.ID) exec.Runtime, *Network)
	// Forever is the template of a container that runs until the stop signal and then
	// ends soon. Its image has a shell, sleep and echo.
	Forever *modelv1.TaskTemplate
	// Exits returns the template of a container that ends at once with code.
	Exits func(code int32) *modelv1.TaskTemplate
	// Missing is a template whose image does not exist.
	Missing *modelv1.TaskTemplate
	// Timeout limits each call. Zero means 30s.
	Timeout time.Duration
}

// Conform tests that a runtime has the properties that package exec requires.
func Conform(t *testing.T, b ConformanceConfig) {
	if b.Timeout == 0 {
		b.Timeout = 30 * time.Second
	}
	for _, c := range []struct {
		name string
		test func(*testing.T, *conformanceRun)
	}{
		{"a container is prepared, listed, started, stopped and removed", lifecycle},
		{"every step may be repeated", repeats},
		{"repeated waits return the same exit", exits},
		{"a container that ended is never started again", startsOnce},
		{"containers outlive the agent", outlives},
		{"a missing image is a rejection", rejects},
		{"a held task starts after its release, also with another agent", releasesHeld},
		{"a held task is rejected for its image or a mount", rejectsHeld},
		{"a held task is shut down and removed without a start", abandonsHeld},
		{"a missing container is gone, and stop and remove succeed", missingContainer},
		{"another node's containers are not listed", otherNodes},
		{"an interrupted creation is listed until it is removed", interruptedPrepare},
		{"a container has its network namespace from its creation to its end", connects},
		{"a container gets no new connections before it is stopped", drains},
		{"only a running container with its own network has listeners", listsListeners},
		{"a task that cannot be connected is rejected", rejectsNetwork},
		{"a container is listed until its network namespace is removed", disconnects},
		{"a running container is removed with force", removesRunning},
		{"a wait ends with its context", waitEnds},
		{"a process runs in a running container", execs},
		{"a process ends with its context", killsProcess},
		{"a process replaces the one that a killed agent left", replacesProcess},
		{"a process gets signals", signalsProcess},
		{"the state of a health check outlives the agent", keepsHealth},
		{"a container is stopped without its template", stopsWithoutTemplate},
		{"a container has processes from its start to its end", hasProcesses},
		{"a forced stop leaves no process", stopsByForce},
		{"a write is probed", probesWrite},
		{"the host is described", describes},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx, stop := context.WithTimeout(t.Context(), b.Timeout)
			t.Cleanup(stop)
			host, network := b.Host(t)
			c.test(t, &conformanceRun{ConformanceConfig: b, ctx: ctx, host: host, network: network, cluster: id.New(), node: id.New()})
		})
	}
}

// conformanceRun is one conformance test on one host.
type conformanceRun struct {
	ConformanceConfig
	ctx           context.Context
	host          func(cluster, node id.ID) exec.Runtime
	network       *Network
	cluster, node id.ID
}

// runtime returns the runtime of a newly started agent.
func (r *conformanceRun) runtime() exec.Runtime { return r.host(r.cluster, r.node) }

// spec returns a new task.
func (r *conformanceRun) spec(template *modelv1.TaskTemplate) exec.Spec {
	return exec.Spec{
		Cluster: r.cluster, Node: r.node, Task: id.New(), Service: id.New(),
		Slot: 1, Revision: 1, CreatedIndex: 42,
		ServiceName: "conform", NodeHostname: "bench", Template: template,
	}
}

// started returns a new running task and removes it when the test ends.
func (r *conformanceRun) started(t *testing.T, template *modelv1.TaskTemplate) (exec.Spec, exec.Controller) {
	t.Helper()
	s := r.spec(template)
	c := r.runtime().Task(s)
	r.cleanup(t, c)
	must(t, "prepare", c.Prepare(r.ctx))
	must(t, "start", c.Start(r.ctx))
	return s, c
}

func (r *conformanceRun) cleanup(t *testing.T, c exec.Controller) {
	t.Cleanup(func() {
		ctx, stop := context.WithTimeout(context.WithoutCancel(r.ctx), r.Timeout)
		defer stop()
		must(t, "clean up", c.Remove(ctx))
	})
}

// listed returns the task's container from List.
func (r *conformanceRun) listed(t *testing.T, task id.ID) (exec.Container, bool) {
	t.Helper()
	all, err := r.runtime().List(r.ctx)
	must(t, "list", err)
	i := slices.IndexFunc(all, func(c exec.Container) bool { return c.Task == task })
	if i < 0 {
		return exec.Container{}, false
	}
	return all[i], true
}

func must(t *testing.T, what string, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

func wantListed(t *testing.T, c exec.Container, started, running bool) {
	t.Helper()
	if c.Started != started || c.Running != running {
		t.Errorf("List returned started %v, running %v, want %v and %v", c.Started, c.Running, started, running)
	}
}

func lifecycle(t *testing.T, r *conformanceRun) {
	s := r.spec(r.Forever)
	c := r.runtime().Task(s)
	r.cleanup(t, c)
	must(t, "prepare", c.Prepare(r.ctx))
	l, ok := r.listed(t, s.Task)
	if !ok {
		t.Fatal("a prepared container is not listed")
	}
	wantListed(t, l, false, false)
	if l.ID != c.ContainerID() || l.Service != s.Service || l.CreatedIndex != s.CreatedIndex || l.CreatedAt.IsZero() {
		t.Errorf("listed %+v, want id %s service %s index %d and the time of its creation", l, c.ContainerID(), s.Service, s.CreatedIndex)
	}
	must(t, "start", c.Start(r.ctx))
	if l, _ = r.listed(t, s.Task); l.Exit != nil {
		t.Errorf("a running container is listed with exit %+v", *l.Exit)
	}
	wantListed(t, l, true, true)
	must(t, "shut down", c.Shutdown(r.ctx))
	if l, ok = r.listed(t, s.Task); !ok {
		t.Fatal("a stopped container is not listed")
	}
	wantListed(t, l, true, false)
	must(t, "start after shutdown", c.Start(r.ctx))
	if _, err := c.Wait(r.ctx); err != nil {
		t.Errorf("wait after shutdown: %v, want an exit", err)
	}
	must(t, "remove", c.Remove(r.ctx))
	if _, ok = r.listed(t, s.Task); ok {
		t.Error("a removed container is still listed")
	}
}

func repeats(t *testing.T, r *conformanceRun) {
	s, c := r.started(t, r.Forever)
	must(t, "prepare again", c.Prepare(r.ctx))
	must(t, "start again", c.Start(r.ctx))
	if c, _ := r.listed(t, s.Task); !c.Running {
		t.Error("the container does not run after it was started twice")
	}
	for range 2 {
		must(t, "shut down", c.Shutdown(r.ctx))
	}
	for range 2 {
		must(t, "remove", c.Remove(r.ctx))
	}
}

func exits(t *testing.T, r *conformanceRun) {
	for _, code := range []int32{0, 3} {
		s, c := r.started(t, r.Exits(code))
		for range 2 {
			exit, err := c.Wait(r.ctx)
			must(t, "wait", err)
			if exit.Code != code || exit.OOM {
				t.Errorf("exit %+v, want code %d", exit, code)
			}
		}
		l, ok := r.listed(t, s.Task)
		if !ok || l.Exit == nil || l.Exit.Code != code {
			t.Errorf("List returned %+v, want exit code %d", l, code)
		}
	}
}

func startsOnce(t *testing.T, r *conformanceRun) {
	s, c := r.started(t, r.Exits(5))
	_, err := c.Wait(r.ctx)
	must(t, "wait", err)
	for _, again := range []exec.Controller{c, r.runtime().Task(s)} {
		must(t, "prepare again", again.Prepare(r.ctx))
		must(t, "start again", again.Start(r.ctx))
		exit, err := again.Wait(r.ctx)
		must(t, "wait again", err)
		if exit.Code != 5 {
			t.Errorf("exit code %d after another start, want 5", exit.Code)
		}
		if c, _ := r.listed(t, s.Task); c.Running {
			t.Error("a container that had ended runs again")
		}
	}
}

func outlives(t *testing.T, r *conformanceRun) {
	s, _ := r.started(t, r.Forever)
	l, ok := r.listed(t, s.Task) // from a new runtime
	if !ok || !l.Running {
		t.Fatalf("after a restart of the agent: List returned %+v, %v; want a running container", l, ok)
	}
	c := r.runtime().Task(s)
	ended := make(chan error, 1)
	go func() {
		_, err := c.Wait(r.ctx)
		ended <- err
	}()
	must(t, "shut down", r.runtime().Task(s).Shutdown(r.ctx))
	must(t, "wait", <-ended)
}

func rejects(t *testing.T, r *conformanceRun) {
	for name, template := range map[string]*modelv1.TaskTemplate{"missing image": r.Missing, "no template": nil} {
		c := r.runtime().Task(r.spec(template))
		r.cleanup(t, c)
		err := c.Prepare(r.ctx)
		if !errors.Is(err, taskstate.ErrRejected) {
			t.Errorf("%s: prepare: %v, want a rejection", name, err)
		}
	}
}

func missingContainer(t *testing.T, r *conformanceRun) {
	c := r.runtime().Task(r.spec(r.Forever))
	if err := c.Start(r.ctx); !errors.Is(err, exec.ErrGone) {
		t.Errorf("start: %v, want %v", err, exec.ErrGone)
	}
	if _, err := c.Wait(r.ctx); !errors.Is(err, exec.ErrGone) {
		t.Errorf("wait: %v, want %v", err, exec.ErrGone)
	}
	must(t, "shut down", c.Shutdown(r.ctx))
	must(t, "remove", c.Remove(r.ctx))
}

// interruptedPrepare interrupts Prepare after ever longer times. Any remains must be listed as not
// started, so that the agent can remove them. The runtime may still be creating the
// container, so the test removes remains until List returns none.
func interruptedPrepare(t *testing.T, r *conformanceRun) {
	rt := r.runtime()
	for after := time.Duration(0); ; after = 2*after + 50*time.Microsecond {
		s := r.spec(networked(r.Forever))
		c := rt.Task(s)
		ctx, stop := context.WithTimeout(r.ctx, after)
		err := c.Prepare(ctx)
		stop()
		for left := r.find(t, rt, s); ; left = r.find(t, rt, s) {
			if left != nil && left.Started {
				t.Errorf("Prepare interrupted after %v: List returned %+v, want a container that was not started", after, *left)
			}
			must(t, "remove", c.Remove(r.ctx))
			if left == nil {
				break
			}
		}
		if r.connected(s) {
			t.Errorf("Prepare interrupted after %v: the task has a network namespace after its removal", after)
		}
		if err == nil {
			return
		}
	}
}

// find returns a task's container from List, or nil.
func (r *conformanceRun) find(t *testing.T, rt exec.Runtime, s exec.Spec) *exec.Container {
	t.Helper()
	all, err := rt.List(r.ctx)
	must(t, "list", err)
	if i := slices.IndexFunc(all, func(c exec.Container) bool { return c.Task == s.Task }); i >= 0 {
		return &all[i]
	}
	return nil
}

func otherNodes(t *testing.T, r *conformanceRun) {
	s, _ := r.started(t, r.Forever)
	for name, other := range map[string]exec.Runtime{
		"node":    r.host(r.cluster, id.New()),
		"cluster": r.host(id.New(), r.node),
	} {
		all, err := other.List(r.ctx)
		must(t, "list", err)
		if slices.ContainsFunc(all, func(c exec.Container) bool { return c.Task == s.Task }) {
			t.Errorf("a container is listed for another %s", name)
		}
	}
}

func removesRunning(t *testing.T, r *conformanceRun) {
	s, c := r.started(t, r.Forever)
	must(t, "remove", c.Remove(r.ctx))
	if _, ok := r.listed(t, s.Task); ok {
		t.Error("a removed container is still listed")
	}
}

func waitEnds(t *testing.T, r *conformanceRun) {
	_, c := r.started(t, r.Forever)
	ctx, stop := context.WithTimeout(r.ctx, 10*time.Millisecond)
	defer stop()
	if _, err := c.Wait(ctx); err == nil {
		t.Error("wait on a running container returned an exit")
	}
}

func stopsWithoutTemplate(t *testing.T, r *conformanceRun) {
	s, _ := r.started(t, r.Forever)
	c := r.runtime().Task(exec.Spec{Cluster: s.Cluster, Node: s.Node, Task: s.Task, Service: s.Service})
	must(t, "shut down", c.Shutdown(r.ctx))
	must(t, "remove", c.Remove(r.ctx))
	if _, ok := r.listed(t, s.Task); ok {
		t.Error("a removed container is still listed")
	}
}

func describes(t *testing.T, r *conformanceRun) {
	d, err := r.runtime().Describe(r.ctx)
	must(t, "describe", err)
	if d.GetOs() == "" || d.GetArchitecture() == "" || d.GetRuntime() == "" ||
		d.GetResources().GetNanoCpus() <= 0 || d.GetResources().GetMemoryBytes() <= 0 {
		t.Errorf("description %v: want os, architecture, runtime, CPUs and memory", d)
	}
}
