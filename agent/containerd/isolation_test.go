package containerd_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/testenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// containerPID returns a process of the task's container, found by its cgroup.
func (th *testHost) containerPID(spec exec.Spec) int {
	th.t.Helper()
	for _, file := range th.groupFiles(spec, "cgroup.procs") {
		data, err := os.ReadFile(file)
		if err != nil {
			continue
		}
		first, _, _ := strings.Cut(string(data), "\n")
		if pid, err := strconv.Atoi(first); err == nil {
			return pid
		}
	}
	th.t.Fatalf("the cgroup of task %s has no process", spec.Task)
	return 0
}

// groupFiles returns the possible paths of a file of the task's cgroup: in any hierarchy
// of v1, or in the one of v2.
func (th *testHost) groupFiles(spec exec.Spec, file string) []string {
	group := filepath.Join(th.CgroupParent, spec.Task.String(), file)
	found, err := filepath.Glob("/sys/fs/cgroup/*" + group)
	th.must(err)
	return append(found, "/sys/fs/cgroup"+group)
}

// group reads a file of the task's cgroup.
func (th *testHost) group(spec exec.Spec, files ...string) string {
	th.t.Helper()
	for _, file := range files {
		for _, path := range th.groupFiles(spec, file) {
			if data, err := os.ReadFile(path); err == nil {
				return strings.TrimSpace(string(data))
			}
		}
	}
	th.t.Fatalf("the cgroup of task %s has none of %q", spec.Task, files)
	return ""
}

func TestContainerIsIsolated(t *testing.T) {
	th := newTestHost(t)
	spec, _ := th.start(shell("sleep 60"))
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", th.containerPID(spec)))
	th.must(err)
	for _, want := range []string{
		"Seccomp:\t2", "NoNewPrivs:\t1",
		// CHOWN DAC_OVERRIDE FOWNER FSETID KILL SETGID SETUID SETPCAP
		// NET_BIND_SERVICE NET_RAW SYS_CHROOT SETFCAP
		"CapEff:\t00000000800425fb", "CapBnd:\t00000000800425fb", "CapAmb:\t0000000000000000", "CapInh:\t0000000000000000",
	} {
		if !strings.Contains(string(status), want+"\n") {
			t.Errorf("status lacks %q:\n%s", want, status)
		}
	}
	score, err := os.ReadFile(fmt.Sprintf("/proc/%d/oom_score_adj", th.containerPID(spec)))
	if err != nil || strings.TrimSpace(string(score)) != "0" {
		t.Errorf("oom_score_adj %q, %v; want 0", score, err)
	}
}

func TestContainerUsesDefaults1(t *testing.T) {
	th := newTestHost(t)
	tmpl := shell(`grep CapEff /proc/self/status; grep -q ' /run ' /proc/mounts || echo no mount at /run
cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null`)
	tmpl.Defaults, tmpl.Limits = 1, &modelv1.Limits{MemoryBytes: 64 << 20}
	_, printed := th.run(tmpl)
	if want := "CapEff:\t00000000800405fb\nno mount at /run\n67108864\n"; printed != want {
		t.Errorf("printed %q, want %q: no NET_RAW, the image's /run, its own memory limit", printed, want)
	}
}

func TestLimitsAreSetInCgroup(t *testing.T) {
	th := newTestHost(t)
	tmpl := shell("sleep 60")
	tmpl.Limits = &modelv1.Limits{NanoCpus: 250e6, MemoryBytes: 64 << 20, Pids: 20}
	spec, _ := th.start(tmpl)
	if got := th.group(spec, "memory.limit_in_bytes", "memory.max"); got != "67108864" {
		t.Errorf("memory limit %q, want 67108864", got)
	}
	if got := th.group(spec, "cpu.cfs_quota_us", "cpu.max"); got != "25000" && got != "25000 100000" {
		t.Errorf("cpu limit %q, want 25000 of 100000", got)
	}
	if got := th.group(spec, "pids.max"); got != "20" {
		t.Errorf("pids limit %q, want 20", got)
	}
}

func TestSwapLimitIsSetInCgroup(t *testing.T) {
	th := newTestHost(t)
	v1, _ := filepath.Glob("/sys/fs/cgroup/memory/memory.memsw.limit_in_bytes")
	if v2, _ := filepath.Glob("/sys/fs/cgroup/cgroup.controllers"); len(v1)+len(v2) == 0 {
		testenv.Lacks(t, "a kernel that can limit swap space")
	}
	tmpl := shell("sleep 60")
	tmpl.Limits = &modelv1.Limits{MemoryBytes: 64 << 20, SwapBytes: 16 << 20}
	spec, _ := th.start(tmpl)
	if got := th.group(spec, "memory.memsw.limit_in_bytes", "memory.swap.max"); got != "83886080" && got != "16777216" {
		t.Errorf("swap limit %q, want 83886080 together with memory, or 16777216", got)
	}
}

func TestAnOOMKillOfAChildIsNotTheReasonOfAnotherExit(t *testing.T) {
	th := newTestHost(t)
	tmpl := shell("(x=0123456789abcdef; while :; do x=$x$x; done); echo child $?; exit 3")
	tmpl.Limits = &modelv1.Limits{MemoryBytes: 16 << 20}
	if end, printed := th.run(tmpl); end.Code != 3 || end.OOM || end.OOMKills != 1 || !strings.Contains(printed, "child 137") {
		t.Errorf("ended %+v and printed %q; want one killed child, and code 3 that no kill has caused", end, printed)
	}
}

func TestOOMKillIsReported(t *testing.T) {
	th := newTestHost(t)
	// The shell keeps its input in a variable and doubles it.
	tmpl := shell("x=0123456789abcdef; while :; do x=$x$x; done")
	tmpl.Limits = &modelv1.Limits{MemoryBytes: 16 << 20}
	spec, c := th.start(tmpl)
	end, err := c.Wait(th.ctx)
	if err != nil || end.Code != 137 || !end.OOM {
		t.Errorf("ended %+v, %v; want code 137, out of memory", end, err)
	}
	if c := th.listed(th.newRuntime(th.cluster, th.node), spec); c.Exit == nil || !c.Exit.OOM {
		t.Errorf("listed %+v, want out of memory", c)
	}
}

func TestContainerMatchesTemplate(t *testing.T) {
	th := newTestHost(t)
	bound := filepath.Join(th.Dir, "bound")
	th.must(os.WriteFile(bound, []byte("from the host\n"), 0o644))
	// With two pipes, the order of the output would be random.
	tmpl := shell(`exec 2>&1; id; pwd; hostname; cat /etc/hostname; echo "$FROM $GREETING"; cat /bound; grep fence /etc/hosts
touch /scratch/x && echo scratch is writable; touch /root/x || echo root is read-only; touch /bound || echo bound is read-only
grep -q . /etc/resolv.conf && echo resolves; ulimit -n; ulimit -c; [ -t 0 ] || echo no terminal`)
	c := tmpl.Container
	c.User, c.Groups, c.Dir, c.Hostname, c.ReadOnly = "app", []string{"more"}, "/tmp", "{{.Service.Name}}-{{.Task.Slot}}", true
	c.Env, c.Hosts = []string{"GREETING=hello {{.Task.Slot}}", "FROM=service"}, []string{"192.0.2.1 fence", "post:192.0.2.2"}
	c.Ulimits = []*modelv1.Ulimit{{Name: "nofile", Soft: 99, Hard: 100}, {Name: "core"}}
	c.Mounts = []*modelv1.Mount{
		{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/scratch", TmpfsSize: 1 << 20},
		{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: bound, Target: "/bound", ReadOnly: true},
	}
	end, printed := th.run(tmpl)
	for _, want := range []string{
		"uid=1000(app) gid=2000(crew) groups=", "3000(extra)", "4000(more)", "\n/tmp\n", "\nweb-1\nweb-1\n",
		"service hello 1\n", "from the host\n", "192.0.2.1\tfence\n", "scratch is writable\n", "root is read-only\n",
		"bound is read-only\n", "resolves\n", "\n99\n0\n", "no terminal\n",
	} {
		if !strings.Contains(printed, want) {
			t.Errorf("output lacks %q (exit code %d):\n%s", want, end.Code, printed)
		}
	}

	tmpl = shell("grep nameserver /etc/resolv.conf")
	tmpl.Container.Dns = &modelv1.DNSConfig{Nameservers: []string{"192.0.2.53", "2001:db8::53"}}
	if _, printed := th.run(tmpl); printed != "nameserver 192.0.2.53\nnameserver 2001:db8::53\n" {
		t.Errorf("name servers in a container on the host's network:\n%swant those of the service", printed)
	}
}

func TestTerminalOutputIsLogged(t *testing.T) {
	th := newTestHost(t)
	tmpl := shell("[ -t 1 ] && echo a terminal; exit 4")
	tmpl.Container.Tty = true
	spec, c := th.start(tmpl)
	end, err := c.Wait(th.ctx)
	if err != nil || end.Code != 4 {
		t.Fatalf("ended %+v, %v; want code 4", end, err)
	}
	th.eventually("the output is in the log", func() bool { return strings.Contains(th.printed(spec), "a terminal") })
}

func TestShutdownUsesStopSignal(t *testing.T) {
	th := newTestHost(t)
	tmpl := shell("trap 'exit 11' USR1; trap '' TERM; echo up; while :; do sleep 0.02; done")
	tmpl.Container.StopSignal = "SIGUSR1"
	spec, c := th.start(tmpl)
	th.eventually("the container prints \"up\"", func() bool { return strings.Contains(th.printed(spec), "up") })
	th.must(c.Shutdown(th.ctx))
	if end, err := c.Wait(th.ctx); err != nil || end.Code != 11 {
		t.Errorf("ended %+v, %v; want code 11", end, err)
	}
}

func TestShutdownKillsAfterGracePeriod(t *testing.T) {
	th := newTestHost(t)
	tmpl := shell("trap '' TERM; echo up; while :; do sleep 0.02; done")
	tmpl.Container.StopGracePeriod = int64(300 * time.Millisecond)
	spec, c := th.start(tmpl)
	th.eventually("the container prints \"up\"", func() bool { return strings.Contains(th.printed(spec), "up") })
	begin := time.Now()
	th.must(c.Shutdown(th.ctx))
	if took := time.Since(begin); took < 300*time.Millisecond || took > 5*time.Second {
		t.Errorf("shutdown took %v, want the grace period of 300ms and little more", took)
	}
	if end, err := c.Wait(th.ctx); err != nil || end.Code != 137 || end.OOM {
		t.Errorf("ended %+v, %v; want code 137, not out of memory", end, err)
	}
}

func TestInvalidTemplateIsRejected(t *testing.T) {
	th := newTestHost(t)
	for name, tt := range map[string]struct {
		change  func(*modelv1.ContainerSpec)
		message string
	}{
		"a command that is not in the image": {func(c *modelv1.ContainerSpec) { c.Command = []string{"nonesuch"} }, `exec: "nonesuch": executable file not found`},
		"a mount whose source is missing": {func(c *modelv1.ContainerSpec) {
			c.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/nonesuch", Target: "/x"}}
		}, "mount at \"/x\": source on this node: stat /nonesuch"},
		"a user the image does not know":   {func(c *modelv1.ContainerSpec) { c.User = "nobody" }, `user "nobody"`},
		"a capability that does not exist": {func(c *modelv1.ContainerSpec) { c.CapAdd = []string{"FLY"} }, `"FLY" is not a capability`},
		"a setting of the host's network":  {func(c *modelv1.ContainerSpec) { c.Sysctls = map[string]string{"net.ipv4.ip_forward": "1"} }, "shares the host's network"},
	} {
		t.Run(name, func(t *testing.T) {
			tmpl := shell("true")
			tt.change(tmpl.Container)
			spec := th.spec(tmpl)
			c := th.runtime.Task(spec)
			err := c.Prepare(th.ctx)
			if err == nil {
				err = c.Start(th.ctx)
			} else if _, serr := os.Stat(filepath.Join(th.Dir, "agent", "tasks", spec.Task.String())); serr == nil {
				t.Error("the task's directory is left without a container")
			}
			if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), tt.message) {
				t.Errorf("Prepare or Start: %v, want a rejection with %q", err, tt.message)
			}
			th.must(c.Remove(th.ctx))
		})
	}
}

// TestRemainsOfInterruptedCreationAreRemoved checks that List returns the
// remains of an interrupted Prepare, although no container exists, and that Remove
// deletes them.
func TestRemainsOfInterruptedCreationAreRemoved(t *testing.T) {
	th := newTestHost(t)
	spec := th.spec(shell("true"))
	dir := filepath.Join(th.Dir, "agent", "tasks", spec.Task.String())
	th.must(os.Mkdir(dir, 0o700))
	th.must(os.WriteFile(filepath.Join(dir, "hostname"), nil, 0o644))
	if c := th.listed(th.runtime, spec); c.Started || c.Running || c.CreatedIndex != 0 {
		t.Errorf("List returned %+v, want a container that was never started", c)
	}
	th.must(th.runtime.Task(exec.Spec{Task: spec.Task}).Remove(th.ctx))
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("the task's directory: %v, want it removed", err)
	}
}
