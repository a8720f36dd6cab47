//go:build lab

package failover

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/cli/lab/hosts"
	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/integration/internal/patroni"
	"github.com/skep-project/skep/internal/wait"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

const (
	// spare replaces a lost host.
	spare = "dev04"
	// folder has the files of the stack on each host, and outlasts a power cut.
	folder = hosts.HostDir + "/stack"
	// patience limits each command and each wait. The test fails after this time.
	patience = 4 * time.Minute
)

// A swarm is three managers with their own disks.
type swarm struct {
	*fixture.Stage
	source string   // the directory of this machine that each host has as its folder
	nodes  []string // the hosts of the swarm
	admin  string   // the node that runs commands; a fault is on another one
	hit    []string // the hosts whose clients the current event interrupts
	// undone are the times whose rows a restore may have removed.
	undone []span
}

func newSwarm(tb testing.TB, source string) *swarm {
	tb.Helper()
	s := &swarm{source: source, nodes: []string{"dev01", "dev02", "dev03"}, admin: "dev01"}
	s.Stage = fixture.NewHostsWithoutPower(tb, append([]string{spare}, s.nodes...)...)
	s.Ctx, s.Patience = tb.Context(), patience
	s.install(s.admin)
	s.do("ctl swarm init --data-path-encryption on")
	for _, host := range s.nodes[1:] {
		s.join(host, s.do("ctl swarm token create -q --role manager"))
	}
	s.awaitManagers()
	return s
}

func (s *swarm) check(errs ...error) {
	s.Helper()
	if err := errors.Join(errs...); err != nil {
		s.Fatal(err)
	}
}

// do runs commands as an admin in the folder. All of them must succeed.
func (s *swarm) do(script string, want ...string) string {
	s.Helper()
	return strings.TrimSpace(s.Must(s.admin, "set -e; cd "+folder+"\n"+script, want...))
}

// await waits until check passes. It looks only once a second, so that the databases get the CPUs.
func (s *swarm) await(check func() error) {
	s.Helper()
	began := time.Now()
	for err := check(); err != nil; err = check() {
		if time.Since(began) > patience || !wait.Sleep(s.Ctx, time.Second) {
			s.Fatalf("not within %v: %v", patience, err)
		}
	}
}

// output returns what a command of an admin prints, without a line in the log.
func (s *swarm) output(line string) (string, error) {
	r, err := s.Hosts[s.admin].Exec(s.Ctx, "timeout", "30", "sh", "-c", line)
	if r.Code != 0 {
		err = errors.Join(err, errors.New(line+": "+r.Stdout+r.Stderr))
	}
	return strings.TrimSpace(r.Stdout), err
}

// awaitOutput waits until a command of an admin prints want n times.
func (s *swarm) awaitOutput(line string, n int, want string) {
	s.Helper()
	s.await(func() error {
		got, err := s.output(line)
		if strings.Count(got, want) != n {
			return errors.Join(err, fmt.Errorf("%s: got %q, want %d times %q", line, got, n, want))
		}
		return err
	})
}

func (s *swarm) awaitManagers() {
	s.Helper()
	s.awaitOutput(`ctl node ls | grep -E 'Ready +Active +(Leader|Reachable)'`, 3, "Ready")
}

// awaitDown waits until the managers have declared a host down.
func (s *swarm) awaitDown(host string) {
	s.Helper()
	s.awaitOutput("ctl node ls --format '{{.Status}}' --filter name="+host, 1, "Down")
}

// install boots an empty host, and gives it the folder and a directory for the log of its client.
func (s *swarm) install(host string) {
	s.Helper()
	h := s.Hosts[host]
	s.check(h.CreateDisk(6 << 30))
	s.powerOn(host)
	s.check(os.CopyFS(h.MachinePath(folder), os.DirFS(s.source)))
	s.Must(host, "mkdir -m 777 "+clientDir)
}

func (s *swarm) join(host, token string) {
	s.Helper()
	s.install(host)
	s.Must(host, "ctl swarm join --token "+token+" "+s.admin+":2377")
}

// target returns host, after it has let another host run the commands. The client on host may pause in this event.
func (s *swarm) target(host string) string {
	s.hit = append(s.hit, host)
	if i := slices.IndexFunc(s.nodes, func(n string) bool { return !slices.Contains(s.hit, n) }); i >= 0 {
		s.admin = s.nodes[i]
	}
	s.Logf("the target is %s, at %s", host, time.Now().Format(time.TimeOnly))
	return host
}

// cutPower also discards what the hosts have not synced to their disks.
func (s *swarm) cutPower(names ...string) {
	s.Helper()
	for _, name := range names {
		s.check(s.Hosts[name].Unplug())
	}
	for _, name := range names {
		h := s.Hosts[name]
		s.check(h.BreakDisk(), h.Kill(), h.RepairDisk())
	}
}

func (s *swarm) powerOn(names ...string) {
	s.Helper()
	var all errgroup.Group
	for _, name := range names {
		all.Go(func() error { return errors.Join(s.Hosts[name].Boot(s.Ctx), s.Hosts[name].StartDaemon(s.Ctx)) })
	}
	s.check(all.Wait())
	for _, name := range names {
		s.Until(name, "ctl info | grep Swarm:", "Swarm: ")
	}
}

// hostOf returns the node of a task such as "pg_db.2".
func (s *swarm) hostOf(task string) string {
	s.Helper()
	return s.do(patroni.HostOf(task))
}

// taskOn returns the task of a service on a host, such as "pg_db.2".
func (s *swarm) taskOn(host, service string) string {
	s.Helper()
	return s.do(patroni.TaskOn(host, service))
}

// taskIDs returns the ids of the tasks that are meant to run.
func (s *swarm) taskIDs(services string) string {
	s.Helper()
	return s.do("ctl service ps -q -f desired-state=running " + services + " | sort")
}

// silenceDaemon kills the daemon of a host for a time, in which the managers declare the host down. The members, which
// are services with pinned volumes, must keep their tasks.
func (s *swarm) silenceDaemon(host, members string, d time.Duration) {
	s.Helper()
	before, began := s.taskIDs(members), time.Now()
	s.check(s.Hosts[host].KillDaemon(s.Ctx))
	s.awaitDown(host)
	s.awaitWritesAfter(began.Add(d))
	s.check(s.Hosts[host].StartDaemon(s.Ctx))
	s.awaitManagers()
	s.awaitOutput("ctl service ps -f desired-state=running --format '{{.CurrentState}}' "+members, 6, "Running")
	if after := s.taskIDs(members); after != before {
		s.Errorf("the members have the tasks %q, want still %q", after, before)
	}
}

// logState adds what an operator would look at to the log. "go test -artifacts" keeps the complete logs.
func (s *swarm) logState() {
	for _, host := range s.nodes {
		s.check(os.WriteFile(filepath.Join(s.ArtifactDir(), host+".log"), []byte(s.Hosts[host].LogTail(8<<20)), 0o600))
	}
	logs, _ := s.output("for s in $(ctl service ls -q); do timeout 5 ctl service logs -t $s 2>&1; done") // of the hosts that answer
	s.check(os.WriteFile(filepath.Join(s.ArtifactDir(), "services.log"), []byte(logs), 0o600))
	s.Run(s.admin, "ctl node ls; ctl explain; ctl volume ls; for s in $(ctl service ls -q); do ctl service ps --no-trunc $s; timeout 5 ctl service logs -t --tail 10 $s; done")
}

// A database is what the tests need to know of the program under test.
type database interface {
	// awaitComplete waits until all members are available.
	awaitComplete()
	// storedRows returns the ids of the rows that the primary has.
	storedRows() []string
}

// An event harms a database, and does what the operator must do.
type event struct {
	name string
	run  func()
	// maxPause is the longest time without a confirmed write for a client on a host that the event does not hit.
	maxPause time.Duration
}

// runEvents runs each event as a subtest. It ends after an event that leaves the database incomplete.
func (s *swarm) runEvents(t *testing.T, db database, events []event) {
	t.Helper()
	stage := s.Stage
	defer func() { s.Stage = stage }()
	for _, e := range events {
		complete := true
		t.Run(e.name, func(t *testing.T) {
			s.Stage, complete = stage.In(t), false
			defer func() {
				if t.Failed() {
					s.logState()
				}
			}()
			pause := s.try(db, e.run)
			complete = true
			if pause.length() > e.maxPause {
				t.Errorf("a client had no confirmed write for %v, want at most %v", pause, e.maxPause)
			}
		})
		if !complete {
			return
		}
	}
}

// try runs an event until the database is complete again, and checks that the database has each confirmed row.
// It returns the longest pause of a client that the event has not hit.
func (s *swarm) try(db database, run func()) span {
	s.Helper()
	s.hit = nil
	began := time.Now()
	run()
	s.awaitManagers()
	db.awaitComplete()
	pause := s.longestPause(span{began, time.Now()})
	s.Logf("result: the longest pause is %v", pause)
	s.checkRows(db)
	return pause
}
