package commands

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/servicestatus"
)

// onBothManagers runs a test with the served status, and with the one that ctl computes.
func onBothManagers(t *testing.T, test func(s *swarm)) {
	t.Helper()
	t.Parallel()
	for _, version := range []manager{current, previous} {
		t.Run(string(version), func(t *testing.T) { inSwarm(t, version, test) })
	}
}

func TestARepeatedDeploymentDoesNotWaitForServicesThatNeedNoTask(t *testing.T) {
	onBothManagers(t, func(s *swarm) {
		deploy := func(version string) string {
			return s.deploy("migrate: {image: alpine, command: [complete], restart: on-failure}", "pack: {image: alpine, environment: [V="+version+"], deploy: {replicas: 0}}")
		}
		s.ctl(deploy("1"))
		for _, version := range []string{"1", "2"} {
			if r := s.want(deploy(version), 0); r.took > time.Second {
				s.Errorf("version %s: want no wait, got %v", version, r)
			}
		}
	})
}

func TestAGlobalServiceWithoutANodeFailsUntilAnUpdateRepairsIt(t *testing.T) {
	for fault, repair := range map[string]string{
		"--constraint node.platform.os==plan9": "--constraint-rm node.platform.os==plan9",
		"--reserve-memory 2g":                  "--reserve-memory 100m",
	} {
		t.Run(fault, func(t *testing.T) {
			onBothManagers(t, func(s *swarm) {
				s.want(create(global+" --update-monitor 1ms "+fault, "serve"), 1, "none of its tasks runs")
				for _, change := range []string{"--label-add a=b", "--env-add V=2"} {
					if r := s.want(update+change+" s_app", 1, "none of its tasks runs"); r.took > 2*time.Second {
						s.Errorf("%s: want no wait, got %v", change, r)
					}
				}
				s.ctl(update + repair + " s_app")
			})
		})
	}
}

func TestAnUpdateDoesNotEndBetweenTwoOfItsSteps(t *testing.T) {
	onBothManagers(t, func(s *swarm) {
		with(global + " --update-delay 15s")(s)
		s.ctl(update + "--env-add V=2 s_app")
		if got := s.View("s_app").GetStatus(); got.GetState() != servicestatus.Converged || got.GetUpdated() != nodeCount {
			s.Errorf("got %v, want all tasks updated", got)
		}
	})
}

func TestOnlyARequestedRollbackIsASuccess(t *testing.T) {
	onBothManagers(t, func(s *swarm) {
		deploy := func(program string) string {
			return s.deploy("app: {image: alpine, command: [" + program + "], deploy: {replicas: 2, update_config: {failure_action: rollback}}}")
		}
		s.ctl(deploy("serve"))
		s.want(deploy("crash"), 1, "service s_app: service update rolled back")
		s.ctl(update + "--replicas 1 --env-add V=2 s_app")
		s.ctl("service rollback s_app")
	})
}

func TestAServiceThatIsRemovedEndsTheWait(t *testing.T) {
	onBothManagers(t, func(s *swarm) {
		ended := make(chan result)
		go func() { ended <- s.run(create("", "hang")) }()
		time.Sleep(time.Second)
		s.ctl("service rm s_app")
		if r := <-ended; r.code != 1 || r.took > 2*time.Second {
			s.Errorf("want a failure at once, got %v", r)
		}
	})
}

func TestAnUpdateToABrokenVersionKeepsTheLastTask(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--constraint node.hostname!=dev03 --replicas-max-per-node 1", "--mount source=db-{{.Task.Slot}},target=/data"} {
		inSwarm(t, current, func(s *swarm) {
			with("--replicas 2 "+flags, powerOff)(s)
			s.want(update+"--args crash s_app", 1)
			if got := s.View("s_app").GetStatus(); got.GetReady() != 1 {
				t.Errorf("%s: got %v, want that the last task still serves", flags, got)
			}
		})
	}
}

func TestARepeatedCommandDoesNotAcceptAnEarlierVersion(t *testing.T) {
	onBothManagers(t, func(s *swarm) {
		deploy := func(program string) string {
			return s.deploy("app: {image: alpine, command: [" + program + "], deploy: {mode: global}}")
		}
		s.ctl(deploy("serve"))
		s.ctl("node update --availability pause dev03")
		s.want(deploy("hang-on-3"), 4)
		s.ctl("node update --availability active dev03")
		s.want(deploy("hang-on-3"), 1, "gave up")
	})
}

func TestAnUpdateWaitsForASilentNodeThatReturns(t *testing.T) {
	onBothManagers(t, func(s *swarm) {
		with(global)(s)
		s.silence(3)
		time.AfterFunc(14*time.Second, func() { s.powerOn(3) })
		s.ctl(update + "--env-add V=2 s_app")
	})
}

func TestADrainKeepsTheOnlyHealthyTaskBesideACrashLoop(t *testing.T) {
	t.Parallel()
	inSwarm(t, current, func(s *swarm) {
		s.want(create("--replicas 2 --constraint node.hostname!=dev01"+ownVolumes, "crash-on-3"), 1)
		s.want("node update --timeout 30s --availability drain dev02", 1)
		if got := s.View("s_app").GetStatus(); got.GetDown() {
			t.Errorf("got %v, want that the healthy task still serves", got)
		}
	})
}
