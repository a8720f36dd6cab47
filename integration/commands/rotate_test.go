package commands

import (
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
)

const rotate = "secret rotate --timeout 1m "

func TestARotationNamesANodeThatKeepsTheOldSecret(t *testing.T) {
	for cause, fault := range map[string]func(*clitest.Swarm){"dev02 is paused": pause, "dev02 is down": powerOff} {
		t.Run(cause, func(t *testing.T) {
			onBothManagers(t, func(s *clitest.Swarm) {
				s.Ctl("secret create pw - <leaked")
				with(global+" --secret pw", fault)(s)
				s.Want(rotate+"pw <fresh", 4)
				s.Want(rotate+"--if-changed pw <fresh", 4)
				drain(s)
				s.Ctl(rotate + "--if-changed pw <fresh")
			})
		})
	}
}

func TestARotationFailsIfAServiceDoesNotWorkWithTheNewSecret(t *testing.T) {
	t.Parallel()
	for program, want := range map[string]string{"complete-later": "has a port or a health check", "loopback-later": "answers only on loopback"} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Ctl("secret create pw - <old")
			s.Ctl(create("--secret pw --restart-condition on-failure "+probe, program))
			s.Want(rotate+"pw <new", 1, want)
		})
	}
}

func TestARotationDoesNotWaitForTheNodeOfAReplica(t *testing.T) {
	t.Parallel()
	for other, code := range map[string]int{"a": 4, "z": 1} { // the rotation takes the services by name
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Ctl("secret create pw - <old")
			s.Ctl("service create --secret pw --constraint node.hostname==dev01 --name " + other + " alpine")
			with("--replicas 3 --secret pw"+ownVolumes, powerOff)(s)
			if r := s.Want(rotate+"pw <new", code, "on dev02, which is down", "continues when service s_app can finish"); r.Took > 50*time.Second {
				t.Errorf("want no timeout, got %v", r)
			}
		})
	}
}
