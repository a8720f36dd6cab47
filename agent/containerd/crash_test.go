package containerd_test

import (
	"context"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// exitOnTrigger returns a template whose container exits with code 9 once the file "go" exists
// in dir, and a function that creates the file.
func (th *testHost) exitOnTrigger() (*modelv1.TaskTemplate, func()) {
	th.t.Helper()
	dir, err := os.MkdirTemp(th.Dir, "trigger")
	th.must(err)
	tmpl := shell("until [ -e /trigger/go ]; do sleep 0.02; done; exit 9")
	tmpl.Container.Mounts = []*modelv1.Mount{{
		Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: dir, Target: "/trigger", ReadOnly: true,
	}}
	return tmpl, func() { th.must(os.WriteFile(filepath.Join(dir, "go"), nil, 0o644)) }
}

// waitInBackground waits for a task's end in the background.
func (th *testHost) waitInBackground(c exec.Controller) <-chan exec.Exit {
	ended := make(chan exec.Exit, 1)
	go func() {
		end, err := c.Wait(th.ctx)
		if err != nil {
			th.t.Errorf("wait: %v", err)
		}
		ended <- end
	}()
	return ended
}

// crash kills containerd and returns when its process has ended.
func (th *testHost) crash() int {
	th.t.Helper()
	pid := th.PID(th.t)
	th.must(syscall.Kill(pid, syscall.SIGKILL))
	return pid
}

func (th *testHost) listed(r exec.Runtime, spec exec.Spec) exec.Container {
	th.t.Helper()
	all, err := r.List(th.ctx)
	th.must(err)
	for _, c := range all {
		if c.Task == spec.Task {
			return c
		}
	}
	th.t.Fatalf("task %s is not listed", spec.Task)
	return exec.Container{}
}

// waitForContainerd waits until containerd answers again.
func (th *testHost) waitForContainerd() {
	th.t.Helper()
	th.eventually("containerd answers", func() bool {
		_, err := th.runtime.List(th.ctx)
		return err == nil
	})
}

func TestContainerOutlivesContainerd(t *testing.T) {
	th := newTestHost(t)
	tmpl, release := th.exitOnTrigger()
	spec, c := th.start(tmpl)
	ended := th.waitInBackground(c)
	old := th.crash()
	th.eventually("containerd is restarted", func() bool { return th.PID(t) != old })
	th.waitForContainerd()
	if c := th.listed(th.runtime, spec); !c.Running || c.Exit != nil {
		t.Errorf("List after the crash returned %+v, want a running container", c)
	}
	release()
	if end := <-ended; end.Code != 9 {
		t.Errorf("ended %+v, want code 9", end)
	}
	if c := th.listed(th.runtime, spec); c.Exit == nil || c.Exit.Code != 9 {
		t.Errorf("listed %+v, want exit code 9", c)
	}
}

func TestExitIsKnownAfterContainerdWasDown(t *testing.T) {
	th := newTestHost(t)
	tmpl, release := th.exitOnTrigger()
	spec, c := th.start(tmpl)
	seen := th.waitInBackground(c)
	th.eventually("the container runs", func() bool { return th.listed(th.runtime, spec).Running })
	process := th.containerPID(spec)
	th.Halt() // stops the supervisor, so containerd is not restarted
	th.crash()
	th.eventually("containerd is down", func() bool {
		_, err := th.runtime.List(th.ctx)
		return exec.Unavailable(err)
	})
	release()
	th.eventually("the container has ended", func() bool { return syscall.Kill(process, 0) != nil })
	th.Supervise(t)
	if end := <-seen; end.Code != 9 {
		t.Errorf("ended %+v, want code 9", end)
	}
	if c := th.listed(th.runtime, spec); c.Running || c.Exit == nil || c.Exit.Code != 9 {
		t.Errorf("listed %+v, want exit code 9", c)
	}
}

func TestContainerOutlivesAgentAndContainerd(t *testing.T) {
	th := newTestHost(t)
	tmpl, release := th.exitOnTrigger()
	spec, _ := th.start(networked(tmpl))
	th.Halt()
	th.crash()
	th.Supervise(t)
	agent := th.newRuntime(th.cluster, th.node)
	if c := th.listed(agent, spec); !c.Running || !c.Started || c.CreatedIndex != spec.CreatedIndex {
		t.Fatalf("List after the crash of both returned %+v, want a running container", c)
	}
	if !th.inNamespace(spec) {
		t.Error("the container does not run in its network namespace")
	}
	c := agent.Task(spec)
	th.must(c.Prepare(th.ctx))
	th.must(c.Start(th.ctx))
	ended := th.waitInBackground(c)
	release()
	if end := <-ended; end.Code != 9 {
		t.Errorf("ended %+v, want code 9", end)
	}
}

func TestExitIsKnownAfterAgentAndContainerdWereDown(t *testing.T) {
	th := newTestHost(t)
	tmpl, release := th.exitOnTrigger()
	spec, _ := th.start(tmpl)
	process := th.containerPID(spec)
	th.Halt()
	th.must(th.runtime.Close())
	th.crash()
	release()
	th.eventually("the container has ended", func() bool { return syscall.Kill(process, 0) != nil })
	th.Supervise(t)
	agent := th.newRuntime(th.cluster, th.node)
	if c := th.listed(agent, spec); c.Running || !c.Started || c.Exit == nil || c.Exit.Code != 9 {
		t.Errorf("listed %+v, want exit code 9", c)
	}
	end, err := agent.Task(spec).Wait(th.ctx)
	if err != nil || end.Code != 9 {
		t.Errorf("wait: %+v, %v; want code 9", end, err)
	}
}

func TestExitIsKnownAfterAgentWasDown(t *testing.T) {
	th := newTestHost(t)
	tmpl, release := th.exitOnTrigger()
	spec, _ := th.start(tmpl)
	th.must(th.runtime.Close())
	release()
	agent := th.newRuntime(th.cluster, th.node)
	th.eventually("the exit is listed", func() bool { return th.listed(agent, spec).Exit != nil })
	end, err := agent.Task(spec).Wait(th.ctx)
	if err != nil || end.Code != 9 {
		t.Errorf("wait: %+v, %v; want code 9", end, err)
	}
}

func TestShutdownPreventsLaterStart(t *testing.T) {
	th := newTestHost(t)
	c := th.runtime.Task(th.spec(shell("exit 3")))
	th.must(c.Prepare(th.ctx))
	th.must(c.Shutdown(th.ctx))
	if err := c.Start(th.ctx); err == nil {
		t.Error("Start after Shutdown returned no error")
	}
	ctx, stop := context.WithCancel(th.ctx)
	defer stop()
	if _, err := c.Wait(ctx); err == nil {
		t.Error("Wait returned an exit, want an error")
	}
	th.must(c.Remove(th.ctx))
}
