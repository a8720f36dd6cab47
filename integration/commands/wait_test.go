package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/servicestatus"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var bothManagers = map[string]clitest.Config{"current": {}, "0.4": {Previous: true}}

// onBothManagers runs a test with the served status, and with the one that ctl computes.
func onBothManagers(t *testing.T, test func(s *clitest.Swarm)) {
	t.Helper()
	t.Parallel()
	for version, cfg := range bothManagers {
		t.Run(version, func(t *testing.T) { clitest.InSwarm(t, cfg, test) })
	}
}

func TestARepeatedDeploymentDoesNotWaitForServicesThatNeedNoTask(t *testing.T) {
	onBothManagers(t, func(s *clitest.Swarm) {
		deploy := func(version string) string {
			return s.Deploy("migrate: {image: alpine, command: [complete], restart: on-failure}", "pack: {image: alpine, environment: [V="+version+"], deploy: {replicas: 0}}")
		}
		s.Ctl(deploy("1"))
		for _, version := range []string{"1", "2"} {
			if r := s.Want(deploy(version), 0); r.Took > time.Second {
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
			onBothManagers(t, func(s *clitest.Swarm) {
				s.Want(create(global+" --update-monitor 1ms "+fault, "serve"), 1, "none of its tasks runs")
				for _, change := range []string{"--label-add a=b", "--env-add V=2"} {
					if r := s.Want(update+change+" s_app", 1, "none of its tasks runs"); r.Took > 2*time.Second {
						s.Errorf("%s: want no wait, got %v", change, r)
					}
				}
				s.Ctl(update + repair + " s_app")
			})
		})
	}
}

func TestAnUpdateDoesNotEndBetweenTwoOfItsSteps(t *testing.T) {
	onBothManagers(t, func(s *clitest.Swarm) {
		with(global + " --update-delay 15s")(s)
		s.Ctl(update + "--env-add V=2 s_app")
		if got := s.View("s_app").GetStatus(); got.GetState() != servicestatus.Converged || got.GetUpdated() != 3 {
			s.Errorf("got %v, want all tasks updated", got)
		}
	})
}

func TestOnlyARequestedRollbackIsASuccess(t *testing.T) {
	onBothManagers(t, func(s *clitest.Swarm) {
		deploy := func(program string) string {
			return s.Deploy("app: {image: alpine, command: [" + program + "], deploy: {replicas: 2, update_config: {failure_action: rollback}}}")
		}
		s.Ctl(deploy("serve"))
		s.Want(deploy("crash"), 1, "service s_app: service update rolled back")
		s.Ctl(update + "--replicas 1 --env-add V=2 s_app")
		s.Ctl("service rollback s_app")
	})
}

func TestAServiceThatIsRemovedEndsTheWait(t *testing.T) {
	onBothManagers(t, func(s *clitest.Swarm) {
		ended := make(chan clitest.Result)
		go func() { ended <- s.RunLine(create("", "hang")) }()
		time.Sleep(time.Second)
		s.Ctl("service rm s_app")
		if r := <-ended; r.Code != 1 || r.Took > 2*time.Second {
			s.Errorf("want a failure at once, got %v", r)
		}
	})
}

func TestAnUpdateToABrokenVersionKeepsTheLastTask(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--constraint node.hostname!=dev03 --replicas-max-per-node 1", "--mount source=db-{{.Task.Slot}},target=/data"} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			with("--replicas 2 "+flags, powerOff)(s)
			s.Want(update+"--args crash s_app", 1)
			if got := s.View("s_app").GetStatus(); got.GetReady() != 1 {
				t.Errorf("%s: got %v, want that the last task still serves", flags, got)
			}
		})
	}
}

func TestARepeatedCommandDoesNotAcceptAnEarlierVersion(t *testing.T) {
	onBothManagers(t, func(s *clitest.Swarm) {
		deploy := func(program string) string {
			return s.Deploy("app: {image: alpine, command: [" + program + "], deploy: {mode: global}}")
		}
		s.Ctl(deploy("serve"))
		s.Ctl("node update --availability pause dev03")
		s.Want(deploy("hang-on-3"), 4)
		s.Ctl("node update --availability active dev03")
		s.Want(deploy("hang-on-3"), 1, "gave up")
	})
}

func TestAnUpdateWaitsForASilentNodeThatReturns(t *testing.T) {
	onBothManagers(t, func(s *clitest.Swarm) {
		with(global)(s)
		s.Silence(3)
		time.AfterFunc(14*time.Second, func() { s.PowerOn(3) })
		s.Ctl(update + "--env-add V=2 s_app")
	})
}

func TestADrainKeepsTheOnlyHealthyTaskBesideACrashLoop(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Want(create("--replicas 2 --constraint node.hostname!=dev01"+ownVolumes, "crash-on-3"), 1)
		s.Want("node update --timeout 30s --deadline never --availability drain dev02", 1)
		if got := s.View("s_app").GetStatus(); got.GetDown() {
			t.Errorf("got %v, want that the healthy task still serves", got)
		}
	})
}

func TestADrainSucceedsIfItsDeadlineStopsTheLastTaskAtTheTimeout(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Want(create("--replicas 2 --constraint node.hostname!=dev01"+ownVolumes, "crash-on-3"), 1)
		s.Want("node update --timeout 30s --availability drain dev02", 0, "stopped at the deadline, before a successor took over: s_app.")
	})
}

func TestARepeatedUpdateWithAnotherSettingWaitsForItsVersion(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ flags, change, added string }{
		"paused, label":         {"", "--args missing", "--label-add build=2"},
		"paused, replicas":      {"", "--args missing", "--replicas 4"},
		"in progress, replicas": {"--update-delay 10m", "--env-add V=2", "--replicas 4"},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
				with("--replicas 3 " + c.flags)(s)
				s.Want(update+c.change+" s_app", 1)
				r := s.RunLine(update + c.change + " " + c.added + " s_app")
				if got := s.View("s_app").GetStatus(); r.Code == 0 {
					t.Errorf("want a failure, got exit code 0 with %d of %d tasks updated", got.GetUpdated(), got.GetDesired())
				}
			})
		})
	}
}

func TestAGlobalJobEndsAfterItHasLostANodeWithAFailedTask(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lose func(*clitest.Swarm)
		code int
	}{
		"drained": {do("node update --availability drain dev03"), 0},
		"paused":  {do("node update --availability pause dev03"), 4},
		"down":    {func(s *clitest.Swarm) { s.PowerOff(3) }, 4},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
				deploy := s.Deploy("app: {image: alpine, command: [rejected-on-3, complete], deploy: {mode: global-job}}")
				first := make(chan clitest.Result)
				go func() { first <- s.RunLine(deploy) }()
				time.Sleep(3 * time.Second)
				c.lose(s)
				for i, r := range []clitest.Result{<-first, s.RunLine(deploy)} {
					if got := s.View("s_app").GetStatus(); r.Code != c.code {
						t.Errorf("deployment %d: want exit code %d, got %d after %v: %v, %d of %d", i+1, c.code, r.Code, r.Took, got.GetState(), got.GetCompleted(), got.GetDesired())
					}
				}
			})
		})
	}
}

func TestDiscoveryDoesNotSeeTheFaultsOfNodes(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		discovery := s.Client("traefik", modelv1.UserRole_USER_ROLE_DISCOVERY)
		s.Observe(2, &modelv1.NodeStatus{
			State:      modelv1.NodeState_NODE_STATE_READY,
			Conditions: []*modelv1.NodeCondition{{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE}},
		})
		s.Want("service create --name job --mode global-job alpine complete", 4)
		if r := discovery.Run("--context far service inspect --pretty job"); r.Code != 0 || strings.Contains(r.Out, "full disk") {
			t.Errorf("want the job without the fault of dev02, got %v", r)
		}
	})
}

func TestAnUpdateToThePresentImageSucceedsAfterARollback(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		with("--update-failure-action rollback")(s)
		s.Want(update+"--args crash s_app", 1)
		s.Ctl(update + "--image alpine s_app")
	})
}

func TestAScaleToThePresentNumberDoesNotResumeAPausedUpdate(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		with("--replicas 2")(s)
		s.Want(update+"--args missing s_app", 1)
		for _, command := range []string{"service scale -d s_app=2", "service update -d --replicas 2 s_app"} {
			if s.Ctl(command); s.View("s_app").GetStatus().GetReason() != servicestatus.UpdatePaused {
				t.Errorf("%s: got %v, want that the update stays paused", command, s.View("s_app").GetStatus())
			}
		}
	})
}

func TestExplainPromisesNoReplacementOnANodeThatIsDown(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		with(global, powerOff)(s)
		time.Sleep(time.Minute)
		if got := s.Ctl("explain s_app"); !strings.Contains(got, "dev02") || strings.Contains(got, "the managers replace") {
			t.Errorf("got %q, want dev02 without a time for a replacement", got)
		}
	})
}
