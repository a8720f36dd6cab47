//go:build lab

package quorum

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/wait"
)

// TestMain also runs this program as a host's init and as a writer on a host.
func TestMain(m *testing.M) {
	lab.Init()
	if len(os.Args) == 4 && os.Args[1] == writerArgument {
		os.Exit(write(os.Args[2], os.Args[3]))
	}
	os.Exit(m.Run())
}

// A swarm is a set of managers on lab hosts.
type swarm struct {
	*fixture.Stage
	names   []string
	writers []*writer
	moves   int // number of addresses assigned so far
}

// waitLimit limits the waits of this package.
const waitLimit = 40 * time.Second

// newSwarm creates hosts with running daemons and a swarm of them. The first host
// initializes the swarm, and all others join at once as managers.
func newSwarm(t *testing.T, flags string, names ...string) *swarm {
	t.Helper()
	s := &swarm{Stage: fixture.NewHosts(t, names...), names: names}
	s.Must(names[0], "ctl swarm init --default-network host "+flags)
	token := strings.TrimSpace(s.Must(names[0], "ctl swarm join-token -q manager"))
	began := time.Now()
	s.each(names[1:], func(ctx context.Context, h *lab.Host) error {
		return runOn(ctx, h, "ctl swarm join --token "+token+" "+names[0]+":2377")
	})
	s.awaitManagers(names[0])
	s.MustExit(names[0], "ctl audit ls | grep refused", 1) // a join alone must leave no refused call
	t.Logf("== %d managers joined at once within %v", len(names)-1, time.Since(began).Round(time.Millisecond))
	return s
}

// each calls do for several hosts concurrently.
func (s *swarm) each(names []string, do func(context.Context, *lab.Host) error) {
	s.Helper()
	ctx, stop := context.WithTimeoutCause(s.Ctx, waitLimit, fmt.Errorf("not within %v", waitLimit))
	defer stop()
	var all errgroup.Group
	for _, name := range names {
		all.Go(func() error { return do(ctx, s.Hosts[name]) })
	}
	if err := all.Wait(); err != nil {
		s.Fatal(err)
	}
}

// runConcurrently runs commands concurrently. Each begins with its host.
func (s *swarm) runConcurrently(lines ...string) {
	s.Helper()
	ctx, stop := context.WithTimeoutCause(s.Ctx, waitLimit, fmt.Errorf("not within %v", waitLimit))
	defer stop()
	var all errgroup.Group
	for _, l := range lines {
		host, line, _ := strings.Cut(l, "$ ")
		all.Go(func() error { return runOn(ctx, s.Hosts[host], line) })
	}
	if err := all.Wait(); err != nil {
		s.Fatal(err)
	}
}

// runOn runs a command that must succeed.
func runOn(ctx context.Context, h *lab.Host, line string) error {
	r, err := h.Shell(ctx, line)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("%s$ %s: exit code %d: %s%s", h.Name(), line, r.Code, r.Stdout, r.Stderr)
	}
	return err
}

// awaitManagers waits until every host is a ready manager that the leader can reach.
func (s *swarm) awaitManagers(ask string) {
	s.Helper()
	s.Until(ask, countManagers, fmt.Sprintf("%d voters", len(s.names)))
}

// countManagers is a command that counts the ready managers.
const countManagers = `ctl node ls | awk '/ Ready .* (Leader|Reachable)/ { n++ } / Leader/ { l++ } END { print n, l == 1 ? "voters" : "and no leader" }'`

// leader returns the host that leads, as another one reports it.
func (s *swarm) leader(ask string) string {
	s.Helper()
	return strings.TrimSpace(s.Must(ask, `ctl node ls --format '{{.Hostname}} {{.ManagerStatus}}' | awk '$2 == "Leader" { print $1 }'`))
}

// others returns the managers except some.
func (s *swarm) others(without ...string) []string {
	return slices.DeleteFunc(slices.Clone(s.names), func(n string) bool { return slices.Contains(without, n) })
}

// containers returns the container processes of all hosts by pid and start time, so that
// a restarted container differs.
func (s *swarm) containers() map[string]string {
	s.Helper()
	out := map[string]string{}
	for _, name := range s.names {
		out[name] = s.Must(name, `for p in $(busybox pidof sleep); do busybox awk '{ print $1 "@" $22 }' /proc/$p/stat; done | sort`)
	}
	return out
}

// tasks returns the ids of all tasks in a service's history.
func (s *swarm) tasks(service string) string {
	s.Helper()
	lines := strings.Fields(s.Must(s.names[0], "ctl service ps --no-trunc --format '{{.ID}} {{.Error}}' "+service+
		" | awk '!/"+phrase.AwaitsLoss+"/ { print $1 }'")) // a daemon that is off for a few seconds causes such a task
	slices.Sort(lines)
	return strings.Join(lines, " ")
}

// awaitTasks waits until the given number of a service's tasks run on hosts. It checks both the
// processes and the swarm's report, which may still include containers of a host that
// died.
func (s *swarm) awaitTasks(hosts []string, service string, count int) {
	s.Helper()
	ctx, stop := context.WithTimeoutCause(s.Ctx, waitLimit, fmt.Errorf("not within %v", waitLimit))
	defer stop()
	for {
		found := 0
		for _, name := range hosts {
			pids, err := s.Hosts[name].Pids(ctx, "sleep")
			if err != nil {
				s.Fatal(err)
			}
			found += len(pids)
		}
		if found >= count {
			break
		}
		if !wait.Sleep(ctx, 100*time.Millisecond) {
			s.Errorf("%d containers of %s run, want %d: %v", found, service, count, context.Cause(ctx))
			for _, line := range []string{"ctl service ps --no-trunc " + service, "ctl node ls", "ctl events --since 2m --until 0s --filter type=node"} {
				s.Must(hosts[0], line)
			}
			s.FailNow()
		}
	}
	s.Until(hosts[0], fmt.Sprintf(`ctl service ps --filter desired-state=running %s | grep -c ' Running '`, service), fmt.Sprint(count)+"\n")
}

// checkUndisturbed runs story and checks that no task moved and no container ended.
func (s *swarm) checkUndisturbed(service string, story func()) {
	s.Helper()
	tasks, containers := s.tasks(service), s.containers()
	story()
	if got := s.tasks(service); got != tasks {
		s.Errorf("tasks %s, want %s", got, tasks)
	}
	for name, got := range s.containers() {
		if got != containers[name] {
			s.Errorf("containers of %s are processes %q, want %q", name, got, containers[name])
		}
	}
}

// boot boots hosts and starts their daemons.
func (s *swarm) boot(names ...string) {
	s.Helper()
	s.each(names, func(ctx context.Context, h *lab.Host) error {
		return cmp.Or(h.Boot(ctx), h.StartDaemon(ctx))
	})
}

// bootAndAwait boots hosts and waits until each reports all others as managers. The reports of
// other hosts may be out of date.
func (s *swarm) bootAndAwait(names ...string) {
	s.Helper()
	s.boot(names...)
	for _, name := range names {
		s.awaitManagers(name)
	}
}

// powerOff cuts the power of hosts at the same moment.
func (s *swarm) powerOff(names ...string) {
	s.Helper()
	s.Logf("== power off: %v", names)
	s.each(names, func(_ context.Context, h *lab.Host) error { return h.Kill() })
}
