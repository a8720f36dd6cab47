package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
)

// writerOf returns a service that writes to /srv/pg, and shares the volume up.
func writerOf(name, more string) string {
	return name + ": {image: app, volumes: ['/srv/pg:/d', 'up:/u'], deploy: {placement: {constraints: [node.hostname==dev02]}}, " + more + "}"
}

func (s stackSwarm) pruned(services ...string) string {
	return s.file("volumes: {up: {driver_opts: {sharing: all}}}\nservices: {"+strings.Join(services, ", ")+"}", "--prune")
}

func TestTheSuccessorOfAWriterWaitsUntilItHasStopped(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.pruned(writerOf("db", "command: [stubborn], stop_grace_period: 2h")))
		s.Want(s.pruned(writerOf("postgres", "environment: [V=2]"))+" -d", 0, "waits until the tasks of s_db have stopped")
		time.Sleep(time.Minute)
		s.wantRelease("s_postgres", "")
		s.PowerOff(2)
		s.Await("the successor", func() bool { return s.Snapshot().ServiceByName("s_postgres") != nil })
	})
}

func TestNoDeploymentStartsAWriterBesideOneThatStays(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		api := func(v string) string {
			return "api: {image: app, environment: [V=" + v + "], deploy: {replicas: 2}, x-skep: {canary: 1}}"
		}
		s.Ctl(s.pruned(writerOf("db", ""), writerOf("postgres", "profiles: [next]"), api("1")))
		s.Want(s.pruned(writerOf("postgres", ""), api("2")), 1, "the data of service s_db, which stays until the canaries of s_api are promoted")
		s.Ctl(s.pruned(writerOf("postgres", ""), api("1")))
		s.Want("stack rollback s", 1, "the data of service s_postgres, which a rollback does not remove")
	})
}

func TestAJobCanLoseItsScheduleAfterAChangeWithoutARun(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		job := func(v, more string) string {
			return s.Deploy("j: {image: app, command: [complete], environment: [V=" + v + "], deploy: {mode: replicated-job}, " + more + "}")
		}
		const schedule = "x-skep: {schedule: '5 * * * *'}"
		s.Ctl(job("1", schedule))
		time.Sleep(6 * time.Minute)
		s.Ctl(job("2", schedule))
		s.Ctl(job("2", ""))
		s.Want(job("2", ""), 0, "nothing has changed")
		s.wantRuns("s_j", 1)
	})
}

func TestARollbackSaysThatItDoesNotKnowADigest(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.Deploy("a: {image: 'x:1'}") + " --resolve-image never")
		s.Registry.Push("x:1", clitest.Image{Digest: digestOf("2")})
		s.Ctl(s.Deploy("a: {image: 'x:1'}"))
		s.Want("stack rollback s", 4, "service s_a keeps its present image, because deployment 1 does not have a digest for x:1")
	})
}

func TestAPromotionBeforeTheEndLeavesADeploymentPartial(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		release := func(v string) string {
			image := "image: app, environment: [V=" + v + "], "
			return s.Deploy("api: {"+image+"deploy: {replicas: 2, update_config: {monitor: 1ms}}, x-skep: {canary: 1}}",
				"proxy: {"+image+"depends_on: {api: {condition: service_healthy}}}", "slow: {"+image+"deploy: {update_config: {monitor: 40s}}}")
		}
		s.Ctl(release("1"))
		end := s.background(release("2"))
		time.Sleep(20 * time.Second)
		s.Ctl("service promote -d s_api")
		check(t, end(), 4, "", "service s_proxy needs another deployment")
	})
}

func TestADiffShowsALimitOfATeamAndEachDevice(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.Deploy("web: {image: app, devices: ['/dev/null:/dev/a', '/dev/null:/dev/z']}") + "2 -d")
		check(t, s.RunLine(asDiff(s.Deploy("web: {image: app, devices: ['/dev/null:/dev/b', '/dev/null:/dev/z']}")+"2")), 0, "+ devices./dev/b")
		web := func(limit string) string {
			return s.Deploy("web: {image: app, userns_mode: private, deploy: {placement: {constraints: [node.role==worker]}, resources: {limits: {memory: 64M, " + limit + "}}}}")
		}
		s.Ctl(web(""))
		s.Ctl("team create --stack s shop")
		s.Want(web(""), 0, "nothing has changed")
		check(t, s.RunLine(asDiff(web("pids: 4096"))), 0, "+ deploy.resources.limits.pids: 4096")
	})
}
