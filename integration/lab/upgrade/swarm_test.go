//go:build lab

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// waitLimit bounds each wait of this package.
const waitLimit = time.Minute

// A version of ctl. It is also the name of its directory in the lab's directory of
// binaries.
type version string

const (
	oldVersion version = "released"
	newVersion version = "today"
)

// ctl is a script that runs the version installed on the host.
const ctl = `#!/bin/sh
unset HTTPS_PROXY # the released version uses it between nodes
exec "/run/skep-lab/bin/$(cat /run/skep-lab/host/version 2>/dev/null || echo released)/ctl" "$@"
`

// A swarm has managers and two workers that start with the released version.
type swarm struct {
	*testing.T
	*cluster.Fleet
	from   release
	writer *writer
}

// newSwarm creates the swarm, with a global service and a replicated one.
func newSwarm(t *testing.T, from release, managers int) *swarm {
	t.Helper()
	bin := binaries(t, from)
	f, err := cluster.New(t.Context(), cluster.Config{Ctl: filepath.Join(bin, "ctl"), Managers: managers, Workers: 2})
	if err != nil {
		t.Fatal(err)
	}
	s := &swarm{T: t, Fleet: f, from: from}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(f.Logs(4 << 10))
		}
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
	s.must(f.Create(t.Context(), "spread", "--replicas 5"))
	s.must(f.Create(t.Context(), "every", "--mode global"))
	return s
}

// binaries returns a directory with both versions of ctl, each with its container runtime.
func binaries(t *testing.T, from release) string {
	t.Helper()
	dir, today := t.TempDir(), fixture.Ctl(t)
	for v, programs := range map[version][]string{oldVersion: from.programs(t), newVersion: append(todaysRuntime(t), today, filepath.Join(filepath.Dir(today), "ctr"))} {
		if _, err := run(t.Context(), ".", "install", append([]string{"-D", "-t", filepath.Join(dir, string(v))}, programs...)...); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "ctl"), []byte(ctl), 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

func (s *swarm) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// member returns a host by its name.
func (s *swarm) member(name string) *cluster.Member {
	return s.Members[slices.IndexFunc(s.Members, func(m *cluster.Member) bool { return m.Name() == name })]
}

// replace replaces the ctl of a host and restarts its daemon, as a package does.
func (s *swarm) replace(v version, host string) {
	s.Helper()
	m := s.member(host)
	s.must(m.StopDaemon(s.Context()))
	s.must(os.WriteFile(filepath.Join(m.Dir(), "version"), []byte(v), 0o644))
	s.must(m.Start(s.Context()))
}

// install is replace, and returns when all nodes are ready.
func (s *swarm) install(v version, host string) {
	s.Helper()
	began := time.Now()
	m := s.member(host)
	s.replace(v, host)
	s.must(s.AwaitReady(s.Context(), waitLimit))
	runs, err := m.Run(s.Context(), "ctl version --format '{{.Server.Version}}'")
	s.must(err)
	if runs = strings.TrimSpace(runs); (runs == s.from.version) != (v == oldVersion) {
		s.Errorf("the daemon of %s is version %s after the %s one was installed", host, runs, v)
	}
	if v == newVersion {
		s.awaitNewRuntime(m)
	}
	s.Logf("== %s: %s version (%s), all nodes ready after %v", host, v, runs, time.Since(began).Round(time.Millisecond))
}

// awaitNewRuntime waits until today's containerd runs on a host, and executes a program in a container that the released one
// has started.
func (s *swarm) awaitNewRuntime(m *cluster.Member) {
	s.Helper()
	const bin = lab.BinDir + "/" + string(newVersion)
	const isNew = "test /proc/$(cat /run/skep/containerd/containerd.pid)/exe -ef " + bin + "/containerd"
	const ctr = bin + "/ctr --address /run/skep/containerd/containerd.sock --namespace skep"
	task := strings.TrimSpace(s.mustRun(s.member("m1"), "ctl service ps -q --no-trunc --filter desired-state=running --filter node="+m.Name()+" every"))
	s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error {
		_, err := m.Run(ctx, isNew+" && "+ctr+" task exec --exec-id probe$$ "+task+" true")
		return err
	}))
}

// makeLeader makes a manager the leader: the third one is stopped while the present leader stops
// and transfers leadership. The new leader can lose it before the others are back, so this
// is repeated.
func (s *swarm) makeLeader(host string) {
	s.Helper()
	next := s.member(host)
	leader, err := s.Leader(s.Context())
	s.must(err)
	for try := 1; leader != next; try++ {
		if try > 10 {
			s.Fatalf("%s leads after %d transfers of leadership, want %s", leader.Name(), try-1, host)
		}
		third := s.Managers()[slices.IndexFunc(s.Managers(), func(m *cluster.Member) bool { return m != leader && m != next })]
		s.must(third.StopDaemon(s.Context()))
		s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error { return unreachable(ctx, leader, third) }))
		s.must(leader.StopDaemon(s.Context()))
		s.must(errors.Join(third.Start(s.Context()), leader.Start(s.Context())))
		s.must(s.AwaitReady(s.Context(), waitLimit))
		leader, err = s.Leader(s.Context())
		s.must(err)
	}
	s.Logf("== %s leads", host)
}

// unreachable returns nil if ask reports the manager m as unreachable.
func unreachable(ctx context.Context, ask, m *cluster.Member) error {
	nodes, err := ask.Nodes(ctx)
	if err == nil && nodes[m.Name()].GetManager().GetReachability() != controlv1.ManagerStatus_REACHABILITY_UNREACHABLE {
		err = fmt.Errorf("%s is reachable", m.Name())
	}
	return err
}

// containers returns the processes of all containers by task.
func (s *swarm) containers() map[string]cluster.Process {
	out := map[string]cluster.Process{}
	for _, p := range s.Processes() {
		out[p.Task] = p
	}
	return out
}

// checkContainers compares the containers with the earlier ones.
func (s *swarm) checkContainers(was map[string]cluster.Process) {
	s.Helper()
	if now := s.containers(); !maps.Equal(now, was) {
		s.Errorf("containers %v, want the same as before: %v", now, was)
	}
}

// checkDowngradeRefused installs the released version on a manager, whose daemon must report in "ctl
// info" why it does not take part.
func (s *swarm) checkDowngradeRefused(host, want string) {
	s.Helper()
	m := s.member(host)
	s.must(m.StopDaemon(s.Context()))
	s.must(os.WriteFile(filepath.Join(m.Dir(), "version"), []byte(oldVersion), 0o644))
	s.must(m.StartDaemon(s.Context()))
	s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error {
		r, err := m.Shell(ctx, "ctl info")
		if err == nil && !strings.Contains(r.Stdout+r.Stderr, want) {
			err = fmt.Errorf("ctl info on %s: want %q, got %s%s", host, want, r.Stdout, r.Stderr)
		}
		return err
	}))
	other := s.Managers()[slices.IndexFunc(s.Managers(), func(o *cluster.Member) bool { return o != m })]
	s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error {
		out, err := other.Run(ctx, "ctl explain "+host)
		if err == nil && (!strings.Contains(out, host+": the other managers do not reach it") || !strings.Contains(out, host+": it runs an older version")) {
			err = fmt.Errorf("%s explains %s: %s", other.Name(), host, out)
		} else if err == nil {
			s.Logf("%s$ ctl explain %s\n%s", other.Name(), host, out)
		}
		return err
	}))
	s.Logf("== %s: the released version is refused", host)
}
