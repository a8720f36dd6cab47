//go:build lab

package exclusive

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/manager/exclusive"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// cause causes a fault. It returns the uptimes between which that happened.
func (s *swarm) cause(fault func() error) (began, caused time.Duration) {
	s.Helper()
	began = exec.Uptime()
	if err := fault(); err != nil {
		s.Fatal(err)
	}
	return began, exec.Uptime()
}

// hostsOf returns the hosts of containers, which must differ.
func (s *swarm) hostsOf(containers []container) (hosts []*lab.Host) {
	s.Helper()
	seen := map[string]bool{}
	for _, c := range containers {
		if seen[c.host] {
			s.Fatalf("two replicas run on %s: %+v", c.host, containers)
		}
		seen[c.host] = true
		hosts = append(hosts, s.Hosts[c.host])
	}
	return hosts
}

// checkLeaseEnd checks that a container ended with the lease of its host, which a fault between two uptimes has not
// let renew.
func (s *swarm) checkLeaseEnd(c container, began, caused time.Duration) {
	s.Helper()
	s.checkEnd(c, began+s.stop, caused+s.stop+s.grace)
}

// hostsFail lets the hosts of all replicas fail at once, each in another way.
func hostsFail(s *swarm) {
	former := s.writing()
	hosts := s.hostsOf(former)
	cut, killed, paused, off := hosts[0], hosts[1], hosts[2], hosts[3]
	cutFrom, cutTo := s.cause(func() error { return s.Lab.Isolate(s.Ctx, cut) })
	killedFrom, killedTo := s.cause(func() error { return errors.Join(killed.KillDaemon(s.Ctx), killed.KillAll(s.Ctx, "containerd")) })
	pausedFrom, pausedTo := s.cause(paused.Pause)
	offFrom, offTo := s.cause(off.Kill)
	var silences []string
	for _, h := range hosts {
		silences = append(silences, "no contact with its node "+h.Name()+" for ")
	}
	s.UntilEach("m1", "ctl explain writer", silences...)

	s.writing(former...)
	s.checkLeaseEnd(former[0], cutFrom, cutTo)
	s.checkLeaseEnd(former[1], killedFrom, killedTo)
	s.checkEnd(former[2], pausedFrom-time.Second, pausedTo)
	s.checkEnd(former[3], offFrom-time.Second, offTo)
	for i, h := range hosts {
		s.Must("m1", fmt.Sprintf("ctl explain writer.%d", i+1), "in place of another task: node "+h.Name()+" is down")
	}

	err := paused.Resume()
	s.resumed[paused.Name()] = exec.Uptime()
	if err := errors.Join(err, s.Lab.Heal(s.Ctx), killed.StartDaemon(s.Ctx), off.Boot(s.Ctx), off.StartDaemon(s.Ctx)); err != nil {
		s.Fatal(err)
	}
	s.recovered()
}

// leaderAndHostFail lets a new leader replace containers of which it never had a heartbeat.
func leaderAndHostFail(s *swarm) {
	host := s.Hosts[s.writing()[0].host]
	former := s.containersOn(host.Name())
	leader := strings.TrimSpace(s.Must("m1", `ctl node ls --format '{{.Hostname}} {{.ManagerStatus}}' | sed -n 's/ Leader$//p'`))
	other := "m1"
	if leader == other {
		other = "m2"
	}
	began, caused := s.cause(func() error { return errors.Join(s.Lab.Isolate(s.Ctx, host), s.Hosts[leader].KillDaemon(s.Ctx)) })
	s.Until(other, "ctl explain writer", "no contact with its node "+host.Name()+" for ")
	s.Until(other, "ctl explain "+leader, leader+": the other managers do not reach it")

	s.writing(former...)
	for _, c := range former {
		s.checkLeaseEnd(c, began, caused)
		s.Must(other, fmt.Sprintf("ctl explain writer.%d", c.replica), "in place of another task: node "+host.Name()+" is down")
	}
	if err := errors.Join(s.Lab.Heal(s.Ctx), s.Hosts[leader].StartDaemon(s.Ctx)); err != nil {
		s.Fatal(err)
	}
	s.recovered()
}

// quorumFails separates the managers from each other, but not from the workers.
func quorumFails(s *swarm) {
	former := s.writing()
	began, caused := s.cause(func() error {
		var all []error
		for _, pair := range [][2]string{{"m1", "m2"}, {"m1", "m3"}, {"m2", "m3"}} {
			all = append(all, s.Lab.Partition(s.Ctx, s.Hosts[pair[0]], s.Hosts[pair[1]], lab.Both))
		}
		return errors.Join(all...)
	})
	s.watch(caused + s.stop + s.grace + margin + time.Second)
	for i, c := range s.newest() {
		if !c.is(former[i]) {
			s.Errorf("%v started without a quorum", c)
		}
		s.checkLeaseEnd(c, began, caused)
	}
	s.Until("m1", "ctl explain writer", "the swarm has no leader, because too few managers respond")
	if err := s.Lab.Heal(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.writing(former...)
	s.recovered()
}

// processesFail ends a process on each host with a replica. Two of the containers must survive that.
func processesFail(s *swarm) {
	former := s.writing()
	hosts := s.hostsOf(former)
	_, caused := s.cause(func() error {
		return errors.Join(
			hosts[0].KillDaemon(s.Ctx), hosts[0].StartDaemon(s.Ctx),
			hosts[1].KillAll(s.Ctx, "containerd"),
			hosts[2].KillAll(s.Ctx, "skep-guard"),
			hosts[3].KillAll(s.Ctx, "containerd-shim-runc-v2"))
	})
	s.writing(former[2], former[3])
	s.watch(caused + s.stop + s.grace + margin)
	for i, c := range s.writing()[:2] {
		if !c.is(former[i]) {
			s.Errorf("%v has replaced %v, want that one to run on", c, former[i])
		}
	}
	s.Must("m1", "ctl explain writer", "writer.3: it runs, after a failure", "writer.4: it runs, after a failure")
}

// containersDieEarly ends containers whose lease outlasts the test, so a successor that waits for it never starts.
func containersDieEarly(s *swarm) {
	s.Must("m1", "ctl swarm update --lease 1h")
	for i, process := range []string{"skep-guard", "containerd-shim-runc-v2"} {
		c := s.writing()[i]
		former := s.containersOn(c.host)
		s.Until("m1", fmt.Sprintf(`ctl exec writer.%d cat /run/skep/lease-until | awk '$1 > %.0f { print "long" }'`,
			c.replica, (exec.Uptime()+30*time.Minute).Seconds()), "long")
		s.cause(func() error { return s.Hosts[c.host].KillAll(s.Ctx, process) })
		s.writing(former...)
	}
}

// daemonsRestart stops the daemons of all hosts with a replica, as an upgrade does, for longer than their leases.
func daemonsRestart(s *swarm) {
	former := s.writing()
	var hosts []*lab.Host
	for _, name := range []string{"w1", "w2", "w3", "w4", "w5"} {
		hosts = append(hosts, s.Hosts[name])
	}
	_, stopped := s.cause(func() error {
		var stopping errgroup.Group
		for _, h := range hosts {
			stopping.Go(func() error { return h.StopDaemon(s.Ctx) })
		}
		return stopping.Wait()
	})
	s.watch(stopped + s.stop + s.grace + margin + time.Second)
	for _, h := range hosts {
		if err := h.StartDaemon(s.Ctx); err != nil {
			s.Fatal(err)
		}
	}
	s.recovered()
	for i, c := range s.writing() {
		if !c.is(former[i]) {
			s.Errorf("%v has replaced %v, want that one to run on", c, former[i])
		}
	}
	if testenv.IsLong() { // until then, a container of a lost host has no successor
		s.watch(stopped + exclusive.RestartLeaseOf(&modelv1.ClusterSpec{}).Kill + margin + time.Second)
	}
}
