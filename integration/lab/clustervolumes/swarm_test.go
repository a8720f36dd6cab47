//go:build lab

package clustervolumes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/csidriver"
	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// quickly has the flags that shorten the waits of a service.
const quickly = " -q --update-monitor 1s --restart-delay 200ms "

// A swarm has managers, whose names begin with m, and workers. Commands run on m1.
type swarm struct {
	*fixture.Stage
	storage *csidriver.Storage
}

func newSwarm(t *testing.T, names ...string) *swarm {
	t.Helper()
	s := &swarm{Stage: fixture.NewHostsWithoutPower(t, names...)}
	ctx, stop := context.WithTimeout(t.Context(), 25*time.Minute)
	t.Cleanup(stop)
	s.Ctx, s.Patience = ctx, 2*time.Minute
	s.Boot()
	s.do("ctl swarm init --dispatcher-heartbeat 500ms --lease 6s --exclusive-grace 1s")
	for _, name := range names[1:] {
		role := map[byte]string{'m': "manager", 'w': "worker"}[name[0]]
		s.Must(name, "ctl swarm join --token "+s.do("ctl swarm join-token -q "+role)+" m1:2377")
	}
	s.awaitNodes()
	return s
}

// startDriver starts the storage, and the services of the guide.
func (s *swarm) startDriver(programs ...string) {
	s.Helper()
	testenv.Need(s, "mkfs.ext4", "/dev/loop-control", testenv.Requirement(filepath.Join(filepath.Dir(fixture.Ctl(s)), lab.DriverImage)))
	var err error
	s.storage, err = s.Lab.StartStorage(s.Ctx, programs...)
	s.check(err)
	s.watchCalls()
	s.do("echo token >hcloud-token")
	s.follow("## Start the driver", "csi.hetzner.cloud="+csidriver.Name, "hetznercloud/hcloud-csi-driver:v2.22.1="+lab.DriverImage, "service create =service create"+quickly)
}

// watchCalls checks the order of the calls at the end of the test, and logs them if it has failed.
func (s *swarm) watchCalls() {
	began := time.Now()
	s.Cleanup(func() {
		s.wantViolations()
		if s.Failed() {
			s.Logf("calls of the driver:\n%s", s.storage.Log(began))
		}
	})
}

func (s *swarm) wantViolations(want ...string) {
	s.Helper()
	if got := s.storage.TakeViolations(); !slices.Equal(got, want) {
		s.Errorf("violations of CSI's order: got %q, want %q", got, want)
	}
}

// allowForcedDetach is for an isolated host. It unmounts at the end of its lease, but the managers do not wait for that.
func (s *swarm) allowForcedDetach(host string) {
	s.Helper()
	if got := s.storage.TakeViolations(); len(got) > 0 && !slices.Equal(got, []string{csidriver.ForcedDetach(host)}) {
		s.Errorf("violations of CSI's order: got %q, want at most a forced detach from %s", got, host)
	}
}

// step runs a subtest, which must leave all hosts running. After a failure, it ends the test.
func (s *swarm) step(name string, run func(*swarm)) {
	if !s.Subtest(name, func(t *testing.T) {
		sub := &swarm{s.In(t), s.storage}
		sub.awaitNodes()
		sub.awaitDrivers()
		run(sub)
		sub.wantViolations()
	}) {
		s.Run("m1", "ctl node ls; ctl volume ls --cluster; ctl explain; ctl service ps $(ctl service ls -q)")
		s.FailNow()
	}
}

func (s *swarm) check(all ...error) {
	s.Helper()
	if err := errors.Join(all...); err != nil {
		s.Fatal(err)
	}
}

// do runs commands on m1 that must all succeed.
func (s *swarm) do(lines string, want ...string) string {
	s.Helper()
	return strings.TrimSpace(s.Must("m1", "set -e; cd /tmp; "+lines, want...))
}

func (s *swarm) await(what string, ok func() bool) {
	s.Helper()
	s.check(cluster.Until(s.Ctx, s.Patience, func(context.Context) error {
		if ok() {
			return nil
		}
		return errors.New(what)
	}))
}

func (s *swarm) awaitNodes() {
	s.Helper()
	s.Until("m1", "ctl node ls | grep -v Unreachable | grep -c Ready", fmt.Sprint(len(s.Hosts)))
}

func (s *swarm) awaitDrivers() {
	s.Helper()
	s.Until("m1", "ctl service ps disks -f desired-state=running --format '{{.CurrentState}}' | grep -c Running", fmt.Sprint(len(s.Hosts)))
}

func (s *swarm) awaitCalls(method, volume string, n int) {
	s.Helper()
	s.await(fmt.Sprintf("call %d of %s for %s", n, method, volume), func() bool { return s.storage.Count(method, volume) >= n })
}

func (s *swarm) wantCalls(method, volume string, want int) {
	s.Helper()
	if got := s.storage.Count(method, volume); got != want {
		s.Errorf("got %d calls of %s for %s, want %d", got, method, volume, want)
	}
}

// createVolume creates a volume whose name is also its tag in the storage.
func (s *swarm) createVolume(name, flags string) {
	s.Helper()
	s.do("ctl volume create --driver " + csidriver.Name + " --opt tag=" + name + " " + flags + " " + name)
}

// stored returns the only volume with a tag.
func (s *swarm) stored(tag string) csidriver.VolumeState {
	s.Helper()
	all := s.storage.Volumes(tag)
	if len(all) != 1 {
		s.Fatalf("the storage has the volumes %+v for %s, want one", all, tag)
	}
	return all[0]
}

// awaitOnlyOn waits until exactly these hosts have the volume attached and staged.
func (s *swarm) awaitOnlyOn(volume string, hosts ...string) {
	s.Helper()
	s.await(fmt.Sprintf("%s is only on %v", volume, hosts), func() bool {
		v := s.stored(volume)
		return slices.Equal(v.Attached, hosts) && slices.Equal(v.Staged, hosts)
	})
}

// remove removes a service and the volume with its name.
func (s *swarm) remove(name string) {
	s.Helper()
	s.do("ctl service rm " + name + "; ctl volume rm --yes " + name)
	s.wantDeleted(name)
}

func (s *swarm) wantDeleted(tag string) {
	s.Helper()
	if left := s.storage.Volumes(tag); len(left) > 0 {
		s.Errorf("the storage still has %+v for %s", left, tag)
	}
}

func (s *swarm) powerOn(host string) {
	s.Helper()
	s.check(s.Hosts[host].Boot(s.Ctx), s.Hosts[host].StartDaemon(s.Ctx))
	s.awaitNodes()
}

func (s *swarm) drain(host string)    { s.do("ctl node update --availability drain " + host) }
func (s *swarm) activate(host string) { s.do("ctl node update --availability active " + host) }

// taskOn returns the id of the current task of a service on a host.
func (s *swarm) taskOn(service, host string) string {
	s.Helper()
	return s.do("ctl service ps -q -f desired-state=running -f node=" + host + " " + service + " | grep .")
}

// hostOf waits until the only task of a service runs, and not on the former host. It returns the host.
func (s *swarm) hostOf(service, former string) (host string) {
	s.Helper()
	s.await(service+" runs on a host other than "+former, func() bool {
		r, err := s.Hosts["m1"].Shell(s.Ctx, "ctl service ps -f desired-state=running --format '{{.Node}} {{.CurrentState}}' "+service)
		var state string
		host, state, _ = strings.Cut(r.Stdout, " ")
		return err == nil && host != former && strings.HasPrefix(state, "Running")
	})
	return host
}
