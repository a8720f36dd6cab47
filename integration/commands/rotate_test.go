package commands

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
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
	for program, want := range map[string]string{"complete-later": "secret pw was not changed", "loopback-later": "answers only on loopback"} {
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

// supplyNew returns a function that rotates the secret pw as a supplier.
func supplyNew(s *clitest.Swarm) func() clitest.Result {
	c := s.Client("vault", modelv1.UserRole_USER_ROLE_SUPPLIER, func(r *controlv1.CreateUserRequest) { r.Secrets = []string{"pw"} })
	file := filepath.Join(s.TempDir(), "new")
	if err := os.WriteFile(file, []byte("new"), 0o600); err != nil {
		s.Fatal(err)
	}
	return func() clitest.Result { return c.Run("--context far " + rotate + "pw " + file) }
}

func TestARotationDoesNotSucceedBesideASilentNode(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Ctl("secret create pw - <leaked")
		with(global + " --secret pw")(s)
		time.AfterFunc(5*time.Second, func() { s.Silence(3) })
		if r := supplyNew(s)(); r.Code == 0 {
			t.Errorf("supplier: want a failure, got exit code 0 with %d of 3 tasks updated", s.View("s_app").GetStatus().GetUpdated())
		}
		if r := s.RunLine(rotate + "--if-changed pw <new"); r.Code == 0 {
			t.Errorf("operator: want a failure, got %v", r)
		}
	})
}

func TestARotationDoesNotSucceedIfItsServiceIsDown(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Ctl("secret create pw - <old")
		s.Ctl(create("--secret pw --restart-condition on-failure --publish 8080:80", "complete-later"))
		if r := supplyNew(s)(); r.Code == 0 {
			t.Errorf("supplier: want a failure, got exit code 0 and: %s", s.View("s_app").GetStatus().GetCause())
		}
		if r := s.RunLine(rotate + "--if-changed pw <new"); r.Code == 0 {
			t.Errorf("operator: want a failure, got %v", r)
		}
	})
}

func TestAnUpdateContinuesBesideAReplicaOnAPausedNode(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("secret create pw - <leaked")
		with("--replicas 3 --secret pw"+ownVolumes, do("node update --availability pause dev01"))(s)
		r := s.RunLine(rotate + "pw <new")
		if got := s.View("s_app").GetStatus().GetUpdated(); r.Code != 4 || got != 2 {
			t.Errorf("want exit code 4 and 2 updated tasks, got %d after %v and %d", r.Code, r.Took, got)
		}
	})
}
