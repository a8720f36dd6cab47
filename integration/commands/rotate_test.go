package commands

import (
	"testing"
	"time"
)

const rotate = "secret rotate --timeout 1m "

func TestARotationNamesANodeThatKeepsTheOldSecret(t *testing.T) {
	for cause, fault := range map[string]func(*swarm){"dev02 is paused": pause, "dev02 is down": powerOff} {
		t.Run(cause, func(t *testing.T) {
			onBothManagers(t, func(s *swarm) {
				s.ctl("secret create pw - <leaked")
				with(global+" --secret pw", fault)(s)
				s.want(rotate+"pw <fresh", 4)
				s.want(rotate+"--if-changed pw <fresh", 4)
				drain(s)
				s.ctl(rotate + "--if-changed pw <fresh")
			})
		})
	}
}

func TestARotationFailsIfAServiceDoesNotWorkWithTheNewSecret(t *testing.T) {
	t.Parallel()
	for program, want := range map[string]string{"complete-later": "has a port or a health check", "loopback-later": "answers only on loopback"} {
		inSwarm(t, current, func(s *swarm) {
			s.ctl("secret create pw - <old")
			s.ctl(create("--secret pw --restart-condition on-failure "+probe, program))
			s.want(rotate+"pw <new", 1, want)
		})
	}
}

func TestARotationDoesNotWaitForTheNodeOfAReplica(t *testing.T) {
	t.Parallel()
	for other, code := range map[string]int{"a": 4, "z": 1} { // the rotation takes the services by name
		inSwarm(t, current, func(s *swarm) {
			s.ctl("secret create pw - <old")
			s.ctl("service create --secret pw --constraint node.hostname==dev01 --name " + other + " alpine")
			with("--replicas 3 --secret pw"+ownVolumes, powerOff)(s)
			if r := s.want(rotate+"pw <new", code, "on dev02, which is down", "continues when service s_app can finish"); r.took > 50*time.Second {
				t.Errorf("want no timeout, got %v", r)
			}
		})
	}
}
