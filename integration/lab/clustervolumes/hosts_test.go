//go:build lab

package clustervolumes

import (
	"syscall"
	"testing"

	"github.com/skep-project/skep/integration/internal/csidriver"
	"github.com/skep-project/skep/internal/testenv"
)

func TestLostHosts(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, "m1", "w1", "w2")
	s.startDriver()
	s.step("a returning host keeps its driver, and unstages before it gets the volume again", hostReturns)
	s.step("a paused host confirms no write after a failover", hostPauses)
	s.step("without failover the volume waits for its host", hostReboots)
	s.step("a host that shuts down frees its volume", hostShutsDown)
}

func hostReturns(s *swarm) {
	first := s.startWriter("back", "--failover")
	driver := s.taskOn("disks", first)
	s.check(s.Hosts[first].Pause()) // in a partition, it would unmount before its return
	second := s.writes("back", first)
	s.wantViolations(csidriver.ForcedDetach(first))

	s.do("ctl service update -d --constraint-add node.hostname==" + first + " back; ctl service scale -d back=0")
	s.await("the volume is detached from "+second, func() bool { return len(s.stored("back").Attached) == 0 })
	s.do("ctl service scale -d back=1")
	end := s.storage.Inject(csidriver.Fail, "NodeUnstageVolume", "back")
	s.check(s.Hosts[first].Resume())
	s.Until("m1", "ctl explain back.1", csidriver.FailText)
	s.wantCalls("ControllerPublishVolume", "back", 2)
	end()
	s.writes("back", second)
	if got := s.taskOn("disks", first); got != driver {
		s.Errorf("the driver of %s has the task %s, want still %s", first, got, driver)
	}
	s.remove("back")
}

func hostPauses(s *swarm) {
	first := s.startWriter("paused", "--failover")
	s.check(s.Hosts[first].Pause())
	second := s.writes("paused", first)
	s.wantViolations(csidriver.ForcedDetach(first))
	s.check(s.Hosts[first].Resume())
	s.awaitOnlyOn("paused", second)
	s.writes("paused", first)
	s.remove("paused")
}

// loseHolder starts a writer without --failover and loses its host. It returns that host when a second volume, with --failover, has
// left it. The managers would have moved the first one by then.
func (s *swarm) loseHolder(name, flags string, lose func(host string) error) string {
	s.Helper()
	s.do("ctl node update --availability pause w2")
	host := s.startWriter(name, flags)
	s.startWriter(name+"-control", "--failover")
	s.activate("w2")
	s.check(lose(host))
	s.writes(name+"-control", host)
	s.do("ctl explain "+name+".1 || true", host, "ctl volume detach "+name)
	s.wantCalls("ControllerUnpublishVolume", name, 0)
	s.wantCalls("ControllerPublishVolume", name, 1)
	return host
}

func hostReboots(s *swarm) {
	host := s.loseHolder("patient", "", func(host string) error { return s.Hosts[host].Kill() })
	s.MustExit("m1", "ctl node rm "+host, 1, "ctl volume detach patient")
	if r := s.Run("m1", "ctl volume detach patient </dev/null"); r.Code == 0 {
		s.Error("volume detach has succeeded without an answer to its question")
	}
	s.powerOn(host)
	s.writes("patient", "")
	s.remove("patient")
	s.remove("patient-control")
}

func hostShutsDown(s *swarm) {
	h := s.Hosts[s.startWriter("orderly", "")]
	s.check(h.Daemon().Signal(s.Ctx, syscall.SIGPWR))
	s.await("the daemon ends", func() bool { return !h.DaemonRuns() })
	s.check(h.Kill())
	s.writes("orderly", h.Name())
	s.powerOn(h.Name())
	s.remove("orderly")
}
