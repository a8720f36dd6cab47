//go:build lab

package witness

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/durable/durabletest"
	"github.com/skep-project/skep/internal/testenv"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// managers is a command that lists the nodes with their state in the raft group.
const managers = `ctl node ls --format '{{.Hostname}} {{.ManagerStatus}}'`

// TestTwoManagersAndAWitness loses each manager in turn, then the one that has changes which the other
// one missed. Then it adds a third manager and removes it.
func TestTwoManagersAndAWitness(t *testing.T) {
	testenv.Long(t) // the walkthrough has a witness too
	s := fixture.NewSwarm(t, "m1", "m2", "w1", "w2")
	token := strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))
	for _, name := range []string{"m2", "w1", "w2"} {
		s.Must(name, "ctl swarm join --token "+token+" m1:2377")
	}
	s.Must("m1", "ctl node promote m2", "tolerates no failure", "ctl node promote --witness w")
	s.Must("m1", "ctl node promote --witness w1", "Node w1 votes.", "tolerates the loss of 1 of 3 voters")
	s.MustExit("m1", "ctl node promote --witness w2", 1, "w1 is the witness already", "ctl node promote --witness w2 --replace")
	s.Must("m1", managers, "w1 Witness")
	s.MustExit("w1", "ctl swarm init --force-new-cluster", 1, "cannot read it")

	for lost, rest := range map[string]string{"m1": "m2", "m2": "m1"} {
		powerOff(s, lost)
		answers(s, rest)
		s.Must(rest, "ctl service create -q -d --name without-"+lost+" --replicas 0 alpine true")
		explains(s, rest, lost)
		powerOn(s, lost)
		s.Until(rest, managers+" | grep "+lost, lost+" Reachable")
	}

	powerOff(s, "m2")
	answers(s, "m1")
	s.Must("m1", "ctl service create -q -d --name missed --replicas 0 --label text=PLAINTEXT alpine true")
	powerOff(s, "m1")
	powerOn(s, "m2")
	s.Until("m2", "ctl service ls", "missed")
	blind(s, "w1")
	explains(s, "m2", "m1")
	powerOn(s, "m1")
	s.Until("m2", managers+" | grep m1", "m1 Reachable")

	s.Must("m2", "ctl node promote w2", "promoted to a manager")
	s.Until("m2", managers, "w1 Witness (no vote)")
	s.Must("m2", "ctl node demote w2", "demoted")
	s.Must("m2", managers+" | grep -x 'w1 Witness'")
	s.Must("m2", "ctl node demote w1", "demoted")
	s.Must("m2", "ctl swarm update --witness auto")
	s.Until("m2", managers, " Witness\n")
}

func powerOff(s *fixture.Stage, host string) {
	s.Helper()
	s.Logf("== power off: %s", host)
	if err := s.Hosts[host].Kill(); err != nil {
		s.Fatal(err)
	}
}

func powerOn(s *fixture.Stage, host string) {
	s.Helper()
	h := s.Hosts[host]
	if err := errors.Join(h.Boot(s.Ctx), h.StartDaemon(s.Ctx)); err != nil {
		s.Fatal(err)
	}
}

// answers checks that the first command after the loss of a manager succeeds. The daemon refuses a call for which it finds no
// leader within 2.5 s, and ctl does not repeat it, so the election must end before that. Package virtualtime limits
// the time until a write succeeds.
func answers(s *fixture.Stage, host string) {
	s.Helper()
	began := time.Now()
	s.Must(host, "ctl node ls", "Leader")
	s.Logf("%s answers after %v", host, time.Since(began))
}

// explains checks that a manager names a lost one.
func explains(s *fixture.Stage, host, lost string) {
	s.Helper()
	s.Until(host, "ctl explain "+lost, lost+": the other managers do not reach it\n")
}

// blind checks that a host has the log of the swarm, but no keyring, and that no file shows the text
// PLAINTEXT of a service label.
func blind(s *fixture.Stage, host string) {
	s.Helper()
	state := filepath.Join(s.Hosts[host].Dir(), "state")
	if wal, err := filepath.Glob(filepath.Join(state, "witness/raft/wal/*.wal")); err != nil || len(wal) == 0 {
		s.Errorf("%s has no log of the swarm: %v", host, err)
	}
	for _, name := range []string{"keys/ring", "raft"} {
		if _, err := os.Stat(filepath.Join(state, name)); !errors.Is(err, os.ErrNotExist) {
			s.Errorf("%s has %s: %v, want none", host, name, err)
		}
	}
	files, err := durabletest.Files(filepath.Join(state, "witness"))
	if err != nil {
		s.Error(err)
	}
	for path, data := range files {
		if strings.Contains(string(data), "PLAINTEXT") {
			s.Errorf("%s shows the content of the log", path)
		}
	}
}
