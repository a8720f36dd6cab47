package freezer

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/internal/wait"
)

// A fixture is a cgroup with one process.
type fixture struct {
	*testing.T
	Freezer
	group cgroup
}

func newFixture(t *testing.T, hierarchy string) *fixture {
	dir, err := os.MkdirTemp(hierarchy, "skep-test")
	f := &fixture{t, Freezer{RunDir: t.TempDir()}, cgroup(dir)}
	f.must(err)
	program := exec.Command("sleep", "600")
	f.must(program.Start())
	t.Cleanup(func() { f.group.thaw(); program.Process.Kill(); program.Wait(); os.Remove(dir) })
	f.must(os.WriteFile(f.group.file("cgroup.procs"), []byte(strconv.Itoa(program.Process.Pid)), 0))
	return f
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// pause calls work in a pause. If that should fail, the work lasts until the cgroup is thawed, as on a disk that hangs.
func (f *fixture) pause(limit time.Duration, want error, work func()) {
	thawed := make(chan struct{})
	p := Pause{Cgroups: []string{string(f.group)}, Limit: limit, Thawed: func() { close(thawed) }}
	_, err := f.While(f.Context(), p, func(context.Context) error {
		if work(); want != nil {
			f.awaitThaw()
		}
		return nil
	})
	<-thawed
	if links, _ := os.ReadDir(filepath.Join(f.RunDir, linksDir)); !errors.Is(err, want) || len(links) > 0 {
		f.Errorf("the pause ended with %v and left %v, want %v and no link", err, links, want)
	}
}

func (f *fixture) awaitThaw() {
	ctx, stop := context.WithTimeout(f.Context(), time.Minute)
	defer stop()
	for checkHeld([]cgroup{f.group}) == nil {
		if !wait.Sleep(ctx, 5*time.Millisecond) {
			f.Fatal("the cgroup stays frozen")
		}
	}
}

// signalChild finds the process by the run directory of the test in its arguments.
func (f *fixture) signalChild(sig syscall.Signal) {
	files, _ := filepath.Glob("/proc/*/cmdline")
	for _, file := range files {
		if args, _ := os.ReadFile(file); bytes.Contains(args, []byte(filepath.Join(f.RunDir, linksDir))) {
			pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			f.must(err)
			syscall.Kill(pid, sig)
		}
	}
}

// abandon freezes the cgroup as a daemon that does nothing afterwards.
func (f *fixture) abandon(limit time.Duration) *child {
	groups, err := f.link([]string{string(f.group)})
	f.must(err)
	c, err := f.start(f.Context(), groups, limit)
	f.must(err)
	f.Cleanup(func() { c.process.Kill(); c.conn.Close() })
	if err := c.freeze(); limit == time.Hour { // a busy machine can reach a short limit before
		f.must(err)
	}
	return c
}

func (f *fixture) wantFrozen() {
	if !f.group.isFrozen() {
		f.Error("the cgroup is not frozen")
	}
}

func (f *fixture) killBoth() {
	f.must(f.abandon(time.Hour).process.Signal(syscall.SIGKILL))
	f.wantFrozen()
}

func (f *fixture) stopUnit() {
	unit, err := os.ReadFile("../../packaging/skep.service")
	f.must(err)
	script := regexp.MustCompile(`ExecStopPost=-/bin/sh -c '(.*)'`).FindSubmatch(unit)[1]
	f.must(exec.Command("sh", "-c", strings.NewReplacer("$$", "$", "/run/skep", f.RunDir).Replace(string(script))).Run())
}

// TestNoCgroupStaysFrozen uses each version of cgroups that the machine has.
func TestNoCgroupStaysFrozen(t *testing.T) {
	testenv.Need(t, testenv.Root)
	const short = 200 * time.Millisecond
	for _, hierarchy := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/freezer"} {
		if _, err := os.Stat(hierarchy + "/cgroup.procs"); err != nil {
			continue
		}
		for name, test := range map[string]func(*fixture){
			"the work ends":         func(f *fixture) { f.pause(time.Hour, nil, f.wantFrozen) },
			"the work hangs":        func(f *fixture) { f.pause(short, ErrTooLong, func() {}) },
			"runc thaws":            func(f *fixture) { f.pause(time.Hour, ErrInterrupted, func() { f.group.thaw() }) },
			"the child is killed":   func(f *fixture) { f.pause(time.Hour, ErrInterrupted, func() { f.signalChild(syscall.SIGKILL) }) },
			"the child is stopped":  func(f *fixture) { f.pause(short, ErrTooLong, func() { f.signalChild(syscall.SIGSTOP) }) },
			"the daemon is killed":  func(f *fixture) { f.abandon(time.Hour).conn.Close() },
			"the daemon is stopped": func(f *fixture) { f.abandon(short) },
			"a daemon starts":       func(f *fixture) { f.killBoth(); f.must(ThawAll(f.RunDir)) },
			"the unit stops":        func(f *fixture) { f.killBoth(); f.stopUnit() },
		} {
			t.Run(filepath.Base(hierarchy)+"/"+name, func(t *testing.T) {
				f := newFixture(t, hierarchy)
				test(f)
				f.awaitThaw()
			})
		}
	}
}
