package containerd_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/containerd/containerinit"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/testenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestTheHelperForChecks shares one containerd among its parts.
func TestTheHelperForChecks(t *testing.T) {
	if containerdtest.RanInOpenRoot(t) {
		return
	}
	th := newTestHost(t)
	renew(guarded(t, th), time.Hour, time.Hour)
	for name, test := range map[string]func(*testHost){
		"a command sees and returns the same as with runc":    (*testHost).helperActsAsRunc,
		"it leaves to runc what it would start differently":   (*testHost).helperRefuses,
		"a search for processes does not find it":             (*testHost).helperIsNotFound,
		"a timeout keeps the output and earlier processes":    (*testHost).helperTimesOut,
		"a child with the output does not delay the result":   (*testHost).helperIgnoresChildren,
		"process 1 does not get the orphans of checks":        (*testHost).helperReapsOrphans,
		"many checks leave no descriptor or thread behind":    (*testHost).helperDoesNotLeak,
		"a signal to it gives no result":                      (*testHost).helperIsSignalled,
		"it does not keep its container from ending":          (*testHost).helperLetsContainerEnd,
		"the next agent ends it with its command":             (*testHost).helperIsReplaced,
		"it ends and hides no exit while the shim is stopped": (*testHost).helperWithStoppedShim,
		"only a container that gets one has its file":         (*testHost).helperIsOptional,
	} {
		t.Run(name, func(t *testing.T) {
			own := *th
			ctx, stop := context.WithTimeout(context.Background(), 4*time.Minute)
			t.Cleanup(stop)
			own.t, own.ctx = t, ctx
			test(&own)
		})
	}
}

// checked gives a template a command as its health check, and the defaults that have a helper.
func checked(tmpl *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	tmpl.Defaults, tmpl.Container.Health = 3, &modelv1.HealthCheck{Test: []string{"CMD", "true"}}
	if len(tmpl.GetContainer().GetMounts()) == 0 {
		tmpl.Container.Mounts = hostLibraries()
	}
	return tmpl
}

// neverReaps is a first process that leaves ended orphans as zombies.
const neverReaps = "exec sleep 1000000"

// startHelped starts a container and its helper. The caller must close the helper.
func (th *testHost) startHelped(spec exec.Spec) (exec.Controller, exec.CheckHelper) {
	th.t.Helper()
	c := th.runtime.Task(spec)
	th.t.Cleanup(func() { th.must(c.Remove(th.ctx)) })
	th.must(c.Prepare(th.ctx))
	th.must(c.Start(th.ctx))
	return c, th.helperOf(spec)
}

// helperOf starts a helper as an agent does that has lost its journal.
func (th *testHost) helperOf(spec exec.Spec) exec.CheckHelper {
	th.t.Helper()
	h, err := th.runtime.Task(exec.Spec{Cluster: spec.Cluster, Node: spec.Node, Task: spec.Task}).StartCheckHelper(th.ctx)
	th.must(err)
	return h
}

// check runs a command through a helper, and returns its exit code and output.
func (th *testHost) check(h exec.CheckHelper, args ...string) string {
	th.t.Helper()
	output := exec.NewOutput(4096)
	exit, err := h.Run(th.ctx, args, output)
	th.must(err)
	return fmt.Sprint(exit.Code, " ", output)
}

// interrupt runs a script through a helper, and calls during when the script has printed something.
func (th *testHost) interrupt(ctx context.Context, h exec.CheckHelper, text string, during func()) (string, error) {
	output, result := exec.NewOutput(4096), make(chan error, 1)
	go func() {
		_, err := h.Run(ctx, script(text).Args, output)
		result <- err
	}()
	th.eventually("the check has printed", func() bool { return output.String() != "" })
	during()
	err := <-result
	return output.String(), err
}

// pidsOf returns the processes of a container with a command line.
func (th *testHost) pidsOf(spec exec.Spec, command string) (pids []int) {
	th.t.Helper()
	all, err := th.runtime.Processes(spec.Task)
	th.must(err)
	for _, p := range all {
		if p.Command == command {
			pids = append(pids, p.PID)
		}
	}
	return pids
}

func (th *testHost) awaitNone(spec exec.Spec, commands ...string) {
	th.t.Helper()
	th.eventually(fmt.Sprintf("%q have ended", commands), func() bool {
		return !slices.ContainsFunc(commands, func(command string) bool { return len(th.pidsOf(spec, command)) > 0 })
	})
}

func (th *testHost) helperActsAsRunc() {
	commands := [][]string{
		{"env"},
		{"grep", "-E", "^(Umask|Sig(Blk|Ign)|Cap|NoNew|Seccomp|[UG]id|Groups|Cpus_allowed:)", "/proc/self/status"},
		{"grep", "-v", "resident", "/proc/self/oom_score_adj", "/proc/self/cgroup", "/proc/self/uid_map", "-h"},
		{"grep", "-E", "files|stack|core", "/proc/self/limits"},
		script(`pwd; cat; busybox readlink /proc/self/fd/0; ls /proc/self/fd; grep flags /proc/self/fdinfo/1; echo again >/dev/stdout
			set -- $(cat /proc/$$/stat); echo $(($5 - $$)) $(($6 - $$)) $7 ${19}`).Args, // its group, session, terminal and priority
		script("echo failed >&2; exit 3").Args,
		script("kill -SEGV $$").Args,
	}
	for name, change := range map[string]func(*exec.Spec){
		"root with a terminal": func(s *exec.Spec) { s.Template.Container.User, s.Template.Container.Tty = "0", true },
		"read-only with init": func(s *exec.Spec) {
			c := s.Template.Container
			c.ReadOnly, c.CapDrop, c.NoNewPrivileges, c.Init = true, []string{"ALL"}, true, true
			c.Env[len(c.Env)-1] = "DB=plain" // no launcher
		},
		"exclusive": func(s *exec.Spec) { s.Exclusive = true },
		"private":   func(s *exec.Spec) { checked(private(s.Template)) },
	} {
		tmpl := checked(shell(neverReaps))
		c := tmpl.Container
		c.User, c.Groups, c.Dir, c.OomScoreAdj = "app", []string{"more"}, "/tmp", 300
		c.Ulimits = []*modelv1.Ulimit{{Name: "nofile", Soft: 200, Hard: 900}}
		c.Env = []string{"GODEBUG=inittrace=1", "GOGC=50", "SKEP_LAUNCH_A=1", "EMPTY=", "HOSTNAME"}
		spec := th.specWithPassword(tmpl, "s3cret", secretVariable)
		change(&spec)
		container, h := th.startHelped(spec)
		for _, args := range commands {
			exit, output := th.exec(container, exec.ProcessSpec{Args: args})
			if got, want := th.check(h, args...), fmt.Sprint(exit.Code, " ", output); got != want {
				th.t.Errorf("%s: %q through the helper:\n%s\nthrough runc:\n%s", name, args, got, want)
			}
		}
		h.Close()
	}
}

func (th *testHost) helperRefuses() {
	tmpl := checked(shell(neverReaps))
	tmpl.Container.Image, tmpl.Container.NoNewPrivileges, tmpl.Container.Dir = th.privilegedImage(), true, "/tmp"
	spec := th.spec(tmpl)
	c, h := th.startHelped(spec)
	asRoot := func(text string) {
		p := script(text)
		p.User = "0"
		if exit, output := th.exec(c, p); exit.Code != 0 {
			th.t.Fatalf("%s: %s", text, output)
		}
	}
	wantRefusal := func(args ...string) {
		if exit, err := h.Run(th.ctx, args, io.Discard); !errors.Is(err, exec.ErrHelperFailed) {
			th.t.Errorf("%q: got %+v, %v; want %v", args, exit, err, exec.ErrHelperFailed)
		}
		h.Close()
		h = th.helperOf(spec)
	}
	asRoot("busybox mkdir /own && busybox cp /bin/busybox /own/true && busybox chmod 700 /own/true")
	wantRefusal("missing")
	wantRefusal("/etc/passwd")
	wantRefusal("/own/true")                                    // runc has the capability to execute it
	wantRefusal("/capable/grep", "CapEff", "/proc/self/status") // runc passes the capability on

	asRoot("busybox mv /tmp /old && busybox mkdir /tmp && touch /tmp/new")
	if got := th.check(h, "ls"); got != "0 new\n" {
		th.t.Errorf("got %q, want the files of the new working directory", got)
	}
	asRoot("busybox sed -i s,:/tmp:,:/moved:, /etc/passwd")
	wantRefusal("true")
	if got := th.check(h, script("echo $HOME").Args...); got != "0 /moved\n" {
		th.t.Errorf("got %q, want the new home directory", got)
	}
	h.Close()
}

func (th *testHost) helperIsNotFound() {
	tmpl := checked(shell(neverReaps))
	tmpl.Container.User, tmpl.Container.Health.Test = "app", []string{"CMD", "pgrep", "-f", "nginx"}
	_, h := th.startHelped(th.spec(tmpl))
	defer h.Close()
	if got := th.check(h, script(`cat /proc/$PPID/cmdline; busybox sort -u /proc/$PPID/task/*/comm`).Args...); got != "0 /.skep-hc\x00.skep-hc\n" {
		th.t.Errorf("the command line and the names of the helper are %q, want only its file", got)
	}
	if got := th.check(h, script(`busybox ps | grep -E '[n]ginx|[c]tl|[c]heck|[h]ealth|[l]aunch'`).Args...); got != "1 " {
		th.t.Errorf("a search has found %q, want nothing", got)
	}
	if got := th.check(h, script(`echo >/proc/$PPID/fd/1`).Args...); !strings.Contains(got, "Permission denied") {
		th.t.Errorf("a write to the output of the helper gives %q, want a refusal", got)
	}
}

func (th *testHost) helperTimesOut() {
	spec := th.spec(checked(shell(neverReaps)))
	_, h := th.startHelped(spec)
	th.check(h, script("sleep 1000 >/dev/null 2>&1 &").Args...)
	h.Close()
	h = th.helperOf(spec)
	ctx, stop := context.WithCancel(th.ctx)
	defer stop()
	output, err := th.interrupt(ctx, h, "busybox setsid sleep 1001 & (sleep 1002 &); echo $$; exec sleep 1003", stop)
	if !errors.Is(err, context.Canceled) || errors.Is(err, exec.ErrHelperFailed) {
		th.t.Errorf("got %v, want %v", err, context.Canceled)
	}
	th.awaitNone(spec, "sleep 1001", "sleep 1002", "sleep 1003")
	if got := th.check(h, script("[ -d /proc/"+strings.TrimSpace(output)+" ] && echo zombie; exit 5").Args...); got != "5 " {
		th.t.Errorf("the next check gives %q, want its own exit, and no zombie of the command", got)
	}
	h.Close()
	th.awaitNone(spec, containerinit.HelperPath)
	if len(th.pidsOf(spec, "sleep 1000")) != 1 {
		th.t.Error("the process of an earlier check has ended, want that it outlives the timeout and the helper")
	}
}

func (th *testHost) helperIgnoresChildren() {
	spec := th.spec(checked(shell(neverReaps)))
	_, h := th.startHelped(spec)
	if got := th.check(h, script("(while kill -0 $$ 2>/dev/null; do :; done; echo late; exec sleep 1000) & exit 4").Args...); got != "4 late\n" {
		th.t.Errorf("got %q, want the exit of the command and the output of its child", got)
	}
	h.Close()
	h = th.helperOf(spec)
	defer h.Close()
	ctx, stop := context.WithCancel(th.ctx)
	defer stop()
	const chatty = "(while kill -0 $$ 2>/dev/null; do :; done; while sleep 1 && echo more; do :; done) & exit 0"
	if _, err := th.interrupt(ctx, h, chatty, stop); err != nil {
		th.t.Errorf("got %v, want the exit of a command whose child never stops writing", err)
	}
}

// PostgreSQL as process 1 restarts all its connections if it reaps a killed process. Other programs never reap one.
func (th *testHost) helperReapsOrphans() {
	spec := th.spec(checked(shell(neverReaps)))
	c, h := th.startHelped(spec)
	wantNoOrphan := func(after string) {
		if _, found := th.exec(c, script(`grep -s '^[0-9]* (.*) . 1 ' /proc/[0-9]*/stat`)); found != "" {
			th.t.Fatalf("after %s, process 1 has the children\n%s\nwant none", after, found)
		}
	}
	const slow = "sleep 1001 | cat & (sleep 1002 &); echo started; wait"
	ctx, stop := context.WithCancel(th.ctx)
	defer stop()
	_, _ = th.interrupt(ctx, h, slow, stop)
	wantNoOrphan("a timeout")

	th.check(h, script("(while kill -0 $$; do :; done; exit 2) >/dev/null 2>&1 &").Args...) // as the ssl_client of busybox's wget
	wantNoOrphan("a command that ends before its child")

	var next exec.CheckHelper
	_, _ = th.interrupt(th.ctx, h, slow, func() { next = th.helperOf(spec) })
	h.Close()
	next.Close()
	wantNoOrphan("the start of the next agent")
}

func (th *testHost) helperDoesNotLeak() {
	tmpl := checked(shell(neverReaps))
	tmpl.Limits = &modelv1.Limits{MemoryBytes: 64 << 20, Pids: 100}
	spec := th.spec(tmpl)
	_, h := th.startHelped(spec)
	defer h.Close()
	if got := th.check(h, script("busybox head -c 200000000 /dev/zero; exit 3").Args...); !strings.HasPrefix(got, "3 ") {
		th.t.Errorf("got %.20q, want the exit of a command whose output is larger than the container's memory", got)
	}
	count := func(dir string) int {
		entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/%s", th.pidsOf(spec, containerinit.HelperPath)[0], dir))
		th.must(err)
		return len(entries)
	}
	most := count("fd") + 1 // the helper closes the output after its last answer
	for range 200 {
		th.check(h, "true")
	}
	if files, threads := count("fd"), count("task"); files > most || threads > 10 {
		th.t.Errorf("the helper has %d descriptors and %d threads, want at most %d and 10", files, threads, most)
	}
}

func (th *testHost) helperIsSignalled() {
	spec := th.spec(checked(shell(neverReaps)))
	_, h := th.startHelped(spec)
	for _, sig := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM, syscall.SIGSTOP} {
		for _, busy := range []bool{false, true} {
			th.check(h, "true") // a success that must not count again
			ctx, stop := context.WithCancel(th.ctx)
			pid := th.pidsOf(spec, containerinit.HelperPath)[0]
			send := func() {
				if sig == syscall.SIGSTOP {
					testenv.Suspend(th.t, pid)
					stop()
					return
				}
				th.must(syscall.Kill(pid, sig))
				th.awaitNone(spec, containerinit.HelperPath)
			}
			var err error
			if busy {
				_, err = th.interrupt(ctx, h, "echo started; exec sleep 1001", send)
			} else {
				send()
				_, err = h.Run(th.ctx, []string{"true"}, io.Discard)
			}
			if stop(); !errors.Is(err, exec.ErrHelperFailed) {
				th.t.Errorf("signal %d, during a check: %t: got %v, want %v", sig, busy, err, exec.ErrHelperFailed)
			}
			h.Close()
			th.awaitNone(spec, containerinit.HelperPath, "sleep 1001")
			h = th.helperOf(spec)
		}
	}
	h.Close()
}

func (th *testHost) helperLetsContainerEnd() {
	// The first process signals all others, waits for its children, and then until it is alone.
	const alone = `trap 'kill -TERM -1; wait; while kill -0 -1; do :; done 2>/dev/null; exit 7' TERM; echo ready; sleep 1000 & wait`
	for _, exclusive := range []bool{false, true} {
		spec := th.spec(checked(shell(alone)))
		if spec.Exclusive = exclusive; exclusive { // the end of its program does not end its PID namespace
			spec.Template = checked(shell(`trap 'exit 7' TERM; echo ready; sleep 1000 & wait`))
		}
		spec.Template.Container.StopGracePeriod = int64(time.Minute)
		c, h := th.startHelped(spec)
		th.check(h, "true")
		th.eventually("the program handles its signal", func() bool { return th.printed(spec) != "" })
		th.must(c.Shutdown(th.ctx))
		if exit, err := c.Wait(th.ctx); err != nil || exit.Code != 7 {
			th.t.Errorf("exclusive: %t: the container ended with %+v, %v; want its own code 7", exclusive, exit, err)
		}
		if exit, err := h.Run(th.ctx, []string{"true"}, io.Discard); err == nil {
			th.t.Errorf("exclusive: %t: a check of the ended container gives %+v, want an error", exclusive, exit)
		}
		h.Close()
		if _, err := c.StartCheckHelper(th.ctx); !errors.Is(err, exec.ErrGone) {
			th.t.Errorf("exclusive: %t: the start of a helper gives %v, want %v", exclusive, err, exec.ErrGone)
		}
	}
}

func (th *testHost) helperIsReplaced() {
	spec := th.spec(checked(shell(neverReaps)))
	c, former := th.startHelped(spec)
	var next exec.CheckHelper
	_, _ = th.interrupt(th.ctx, former, "(sleep 1001 &); echo started; exec sleep 1002", func() { next = th.helperOf(spec) })
	th.awaitNone(spec, "sleep 1001", "sleep 1002")
	if got, helpers := th.check(next, "true"), th.pidsOf(spec, containerinit.HelperPath); got != "0 " || len(helpers) != 1 {
		th.t.Errorf("got %q with the helpers %v, want a success with one", got, helpers)
	}
	p, err := c.Exec(th.ctx, exec.ProcessSpec{ID: exec.CheckProcess, Args: []string{"true"}}) // as an older agent does
	th.must(err)
	_, err = p.Wait()
	th.must(err)
	th.awaitNone(spec, containerinit.HelperPath)
	th.helperOf(spec).Close()
	if left, err := os.ReadDir(filepath.Join(th.Dir, "agent", "pipes", c.ContainerID())); err != nil || len(left) > 0 {
		th.t.Errorf("the pipes %v remain, %v; want none", left, err)
	}
	former.Close()
	next.Close()
}

func (th *testHost) helperWithStoppedShim() {
	for _, killed := range []bool{false, true} {
		spec := th.spec(checked(shell(neverReaps)))
		c, h := th.startHelped(spec)
		th.check(h, "true")
		first := th.pidsOf(spec, "sleep 1000000")[0]
		shim := th.stopShim(spec)
		if killed {
			th.must(syscall.Kill(first, syscall.SIGKILL))
			th.eventually("the kernel shows the end of the container", func() bool { return !c.HasProcesses() })
		}
		h.Close()
		if !killed {
			th.awaitNone(spec, containerinit.HelperPath)
		}
		th.must(syscall.Kill(shim, syscall.SIGCONT))
	}
}

func (th *testHost) helperIsOptional() {
	tmpl := checked(shell(neverReaps))
	tmpl.Container.Health.NoHelper = true
	_, c := th.start(tmpl)
	if _, err := c.StartCheckHelper(th.ctx); !errors.Is(err, exec.ErrNoHelper) {
		th.t.Errorf("got %v, want %v", err, exec.ErrNoHelper)
	}
	if exit, output := th.exec(c, script("ls "+containerinit.HelperPath)); exit.Code == 0 {
		th.t.Errorf("the container has the file %s", output)
	}
	th.must(c.Remove(th.ctx))
}
