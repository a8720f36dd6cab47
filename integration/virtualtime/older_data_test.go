package virtualtime

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// snapshotAge is the age from which the manual promises that a snapshot is noticed.
const snapshotAge = 2 * time.Minute

// A snapshotStory is a database with two real volumes on one host, which an operator returns to snapshots.
type snapshotStory struct {
	*dataHistory
	manager, at *host
}

// newSnapshotStory starts the database on the last of its hosts, which is a manager if there is no worker.
func newSnapshotStory(c *cluster, managers, workers int) *snapshotStory {
	d := &dataHistory{c: c, counts: map[string]int{}, databases: map[id.ID]mounted{}, snapshots: map[string]savedData{}}
	c.observer = d
	m := c.managers(managers, nil)[0]
	if workers > 0 {
		c.workers(workers, m)
	}
	s := &snapshotStory{dataHistory: d, manager: m, at: c.hosts[len(c.hosts)-1]}
	d.production = &dataSwarm{manager: m, hosts: slices.Clone(c.hosts), replicas: 1, chosen: map[string][]rows{}}
	d.createDatabase(d.production, 1, "node.hostname == "+s.at.name)
	s.wantRunning()
	return s
}

// snapshot copies the disk of a host, whose containers keep running.
func (*snapshotStory) snapshot(h *host) (image string) {
	h.kill()
	h.await()
	defer h.start()
	return h.saveState()
}

// bootFrom cuts the power of a host, and boots it from an image.
func (*snapshotStory) bootFrom(h *host, image string) {
	h.kill()
	h.await()
	h.containers.Reboot()
	h.loadState(image)
	h.boot()
	h.start()
}

// starts returns how many tasks of the database have started.
func (s *snapshotStory) starts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.databases)
}

func (s *snapshotStory) faults() (all []string) {
	ctx, stop := s.c.within(commandTimeout)
	defer stop()
	resp, _ := s.manager.control().ListVolumes(ctx, &controlv1.ListVolumesRequest{})
	for _, v := range resp.GetVolumes() {
		if strings.Contains(v.GetFault(), "older") {
			all = append(all, v.GetFault())
		}
	}
	return all
}

func (s *snapshotStory) wantRunning() {
	s.c.t.Helper()
	s.c.until(3*time.Minute, "the database running", func() bool {
		return len(s.runningOn(s.at)) == 1 && len(s.manager.tasks("db", isRunning)) == 1
	})
	time.Sleep(lease)
	if faults := s.faults(); len(faults) > 0 {
		s.c.t.Fatalf("the list of volumes has the faults %q", faults)
	}
}

// wantWaiting checks that no further task starts, and that each view says why. It returns the copies that the advised command names.
func (s *snapshotStory) wantWaiting(starts int) []string {
	s.c.t.Helper()
	s.c.until(3*time.Minute, "older data in the list of volumes", func() bool { return len(s.faults()) == len(databaseVolumes) })
	time.Sleep(10 * time.Minute)
	if got := s.starts(); got != starts || len(s.runningOn(s.at)) > 0 {
		s.c.t.Fatalf("%d tasks have started on older data, and %d run", got-starts, len(s.runningOn(s.at)))
	}
	command := fmt.Sprintf("ctl volume use %s/db %[1]s/wal", s.at.name)
	findings := s.manager.explain("db")
	explains := func(f *controlv1.Finding) bool {
		return f.GetCommand() == command && strings.Contains(f.GetCause(), "has returned to older data of volume db")
	}
	if faults := s.faults(); !slices.ContainsFunc(findings, explains) || len(faults) == 0 || !strings.HasSuffix(faults[0], command) {
		s.c.t.Fatalf("got the findings %v and the faults %q, want the older data and %q", findings, faults, command)
	}
	return strings.Fields(command)[3:]
}

// accept is "ctl volume use" for copies. The service is not scaled down.
func (s *snapshotStory) accept(copies []string) {
	s.c.t.Helper()
	for _, ref := range copies {
		node, name, _ := strings.Cut(ref, "/")
		req := &controlv1.UseVolumeRequest{RequestId: requestID(), Node: node, Copy: name, Name: name}
		s.repeat(func(ctx context.Context) (bool, error) {
			resp, err := s.manager.control().UseVolume(ctx, req)
			return resp.GetAwaited() == "", err
		})
	}
}

// repeat sends a request until it is done.
func (s *snapshotStory) repeat(send func(ctx context.Context) (done bool, err error)) {
	s.c.t.Helper()
	s.c.until(time.Minute, "the end of the command", func() bool {
		ctx, stop := s.c.within(commandTimeout)
		defer stop()
		done, err := send(ctx)
		if err != nil {
			s.c.t.Fatal(err)
		}
		return done
	})
}

func TestADatabaseWaitsForOneCommandAfterItsHostHasReturnedToASnapshot(t *testing.T) {
	for name, tt := range map[string]struct {
		managers, workers int
		revert            func(s *snapshotStory, image string)
	}{
		"a worker":              {1, 1, func(s *snapshotStory, image string) { s.bootFrom(s.at, image) }},
		"one of three managers": {3, 0, func(s *snapshotStory, image string) { s.bootFrom(s.at, image) }},
		"only the disk of the volumes": {1, 1, func(s *snapshotStory, image string) {
			mixed := s.snapshot(s.at)
			must(0, os.RemoveAll(filepath.Join(mixed, "volumes")))
			must(0, os.CopyFS(filepath.Join(mixed, "volumes"), os.DirFS(filepath.Join(image, "volumes"))))
			s.bootFrom(s.at, mixed)
		}},
		"a container that runs on, an hour without managers": {1, 1, func(s *snapshotStory, image string) {
			s.c.net.isolate(s.at.addr, true)
			s.at.kill()
			s.at.await()
			s.at.loadState(image)
			s.at.start()
			time.Sleep(time.Hour)
			s.c.net.isolate(s.at.addr, false)
		}},
		"all hosts, of which the manager has the later snapshot": {1, 1, func(s *snapshotStory, image string) {
			s.at.kill()
			s.bootFrom(s.manager, s.snapshot(s.manager))
			s.at.start()
			s.bootFrom(s.at, image)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(_ *testing.T, c *cluster) {
				s := newSnapshotStory(c, tt.managers, tt.workers)
				image := s.snapshot(s.at)
				time.Sleep(snapshotAge) // the same task runs
				starts := s.starts()
				tt.revert(s, image)
				s.accept(s.wantWaiting(starts))
				s.wantRunning()
			})
		})
	}
}

func TestOlderDataIsNeitherSavedNorMovedAndARestoreEndsTheWait(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		d := newDataHistory(c, 1)
		s := &snapshotStory{dataHistory: d, manager: d.production.manager, at: copiesOn(d.production.hosts...)[0].host}
		image := s.snapshot(s.at)
		time.Sleep(snapshotAge)
		d.write()
		d.mustTake("backup", func() error { return d.backUp(d.production) })
		backup, starts := d.repository[len(d.repository)-1], s.starts()
		s.bootFrom(s.at, image)
		s.wantWaiting(starts)

		if err := d.backUp(d.production); err == nil {
			t.Error("a backup has saved the older data")
		}
		other := d.production.hosts[(slices.Index(d.production.hosts, s.at)+1)%len(d.production.hosts)]
		if err := d.move("db", other); err == nil || !strings.Contains(err.Error(), "older") {
			t.Errorf("the move of older data: got %v, want a refusal", err)
		}
		if err := d.restore(d.production, backup, databaseVolumes, s.at); err != nil { // it also checks the rows
			t.Fatal(err)
		}
		s.wantRunning()
	})
}

func TestNoRebootOrPowerFailureCountsAsASnapshot(t *testing.T) {
	inBubble(t, func(_ *testing.T, c *cluster) {
		s := newSnapshotStory(c, 1, 1)
		for _, fail := range []func(){
			s.at.reboot,
			func() { s.at.powerOff(); s.at.boot(); s.at.start() },
			func() { s.at.kill(); s.at.start() },
			func() { s.manager.reboot(); s.at.reboot() },
			func() { // the database writes on without managers, and then loses power
				c.net.isolate(s.at.addr, true)
				time.Sleep(5 * time.Minute)
				s.at.reboot()
				c.net.isolate(s.at.addr, false)
			},
		} {
			for _, uptime := range []time.Duration{0, 45 * time.Second, 3 * time.Minute} {
				time.Sleep(uptime)
				fail()
				s.wantRunning()
			}
		}

		backup := s.manager.mustBackup() // a restored swarm knows less than the node
		time.Sleep(snapshotAge)
		s.manager.kill()
		s.manager = c.host("restored")
		s.at.mustJoinAgain(s.manager.mustRestore(backup, false).GetWorkerToken(), s.manager)
		s.at.reboot()
		s.wantRunning()
	})
}
