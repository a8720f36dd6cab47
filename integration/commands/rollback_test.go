package commands

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// newRelease creates the service app with the secret pw and the release 1, and updates it to the release 2.
func newRelease(s *clitest.Swarm) {
	s.Ctl("secret create pw - <leaked")
	s.Ctl("service create --name app --replicas 2 --secret pw --env R=1 alpine")
	s.Ctl("service update --env-add R=2 app")
}

// wantRelease checks the variables of the service app, followed by the data of its secrets.
func wantRelease(s *clitest.Swarm, want string) {
	s.Helper()
	t := s.View("app").GetTemplate()
	got := slices.Clone(t.GetContainer().GetEnv())
	for _, r := range t.GetSecrets() {
		got = append(got, string(s.Snapshot().File(id.Of(r.GetFile())).GetData()))
	}
	if strings.Join(got, " ") != want {
		s.Errorf("service app has %q, want %q", got, want)
	}
}

func password(s *clitest.Swarm) *modelv1.File {
	return s.Snapshot().NamedFile(modelv1.FileKind_FILE_KIND_SECRET, "pw")
}

func TestARollbackUndoesTheReleaseAndKeepsTheRotatedSecret(t *testing.T) {
	t.Parallel()
	for _, rollback := range []string{"service rollback app", "service update --rollback app"} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			newRelease(s)
			s.Ctl(rotate + "pw <fresh")
			s.Want(rollback, 0, "returns to revision 1")
			wantRelease(s, "R=1 fresh")
			s.Ctl(rotate + "pw <newest")
			s.Ctl(rollback)
			wantRelease(s, "R=2 newest")
		})
	}
}

func TestTheRollbackOfAServiceThatWasOnlyRotatedSaysToRotateAgain(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("secret create pw - <leaked")
		s.Ctl("service create --name app --secret pw alpine")
		s.Ctl(rotate + "pw <fresh")
		s.Want("service rollback app", 1, "rotate again", "ctl secret rotate pw FILE")
		wantRelease(s, "fresh")
	})
}

func TestARollbackCancelsARotationInProgress(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		newRelease(s)
		s.Ctl("secret rotate --detach pw <wrong")
		s.Await("the update", func() bool { return rollout.CanBeCancelled(s.View("app").GetService()) })
		s.Want("service rollback app", 0, "cancels the rotation of secret pw")
		s.Await("the end of the rotation", func() bool { return !filespec.IsRotating(password(s)) })
		wantRelease(s, "R=2 leaked")
	})
}

func TestARollbackAsksAnOlderLeaderForTheReleaseIfOldDataCouldReturn(t *testing.T) {
	t.Parallel()
	for lines, want := range map[string]bool{
		"service scale app=1": false,
		rotate + "pw <fresh":  true,
		"service update --secret-rm pw app;" + rotate + "pw <fresh": true,
		"service update --detach --force app":                       false,
	} {
		clitest.InSwarm(t, clitest.Config{Previous: true}, func(s *clitest.Swarm) {
			newRelease(s)
			for line := range strings.SplitSeq(lines, ";") {
				s.Ctl(line)
			}
			s.ForgetCalls()
			s.Ctl("service rollback app")
			if got := clitest.Requests[*controlv1.UpdateServiceRequest](s)[0].GetPreviousRelease(); got != want {
				s.Errorf("after %q, previous_release is %t, want %t", lines, got, want)
			}
		})
	}
}

// Swarm cannot roll back after the removal of a secret: https://github.com/moby/swarmkit/issues/2509
func TestARollbackWorksAfterTheSecretOfThePreviousReleaseWasRemoved(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		newRelease(s)
		s.Ctl("secret create pw2 - <second")
		s.Ctl("service update --secret-rm pw --secret-add pw2 app")
		s.Want("secret rm pw", 0, "kept for a rollback")
		s.Ctl("service rollback app")
		wantRelease(s, "R=2 leaked")
	})
}

// Users of Kubernetes expect that an undo keeps the replicas: https://github.com/kubernetes/kubernetes/issues/25236
func TestARollbackSkipsAScaleAndARestart(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		newRelease(s)
		s.Ctl("service scale app=4")
		s.Ctl("service update --force app")
		s.Ctl("service rollback app")
		wantRelease(s, "R=1 leaked")
		if got := s.Ctl("service ls"); !strings.Contains(got, "4/4") {
			s.Errorf("got %s, want 4 replicas", got)
		}
	})
}

// Nomad has reverted to a version of a purged job: https://github.com/hashicorp/nomad/issues/3052
func TestARollbackDoesNotReturnToAReleaseOfARemovedService(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		newRelease(s)
		s.Ctl(rotate + "pw <fresh")
		s.Ctl("service rm app")
		s.Ctl("service create --name app --secret pw --env R=3 --update-failure-action rollback alpine")
		s.Want("service rollback app", 1, "does not have a previous revision")
		s.Want("service update --env-add R=4 --args crash app", 1, "rolled back")
		wantRelease(s, "R=3 fresh")
	})
}

func TestNoHistoryOfRollbacksRestoresRotatedData(t *testing.T) {
	t.Parallel()
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
				h := rollbackHistory{Swarm: s, random: rand.New(rand.NewPCG(seed, 0))}
				newRelease(s)
				s.Ctl("service create --name db --secret pw alpine")
				for step := range 30 {
					h.step(step + 3)
				}
			})
		})
	}
}

// A rollbackHistory changes the services app and db at random. The swarm can refuse each command.
type rollbackHistory struct {
	*clitest.Swarm
	random *rand.Rand
	log    []string
}

func (h *rollbackHistory) pick(choices ...string) string { return choices[h.random.IntN(len(choices))] }

func (h *rollbackHistory) step(n int) {
	name := h.pick("app", "app", "db")
	switch h.random.IntN(9) {
	case 0, 1:
		h.run(fmt.Sprintf("service update -d --env-add R=%d --args %s --update-failure-action %s %s%s", n, h.pick("ok", "ok", "crash"),
			h.pick("pause", "rollback"), h.pick("", "--secret-rm pw ", "--secret-rm pw --secret-add pw "), name))
	case 2:
		h.run("service update -d --force " + name)
	case 3, 4:
		h.run(fmt.Sprint("secret rotate -d pw <data", n))
	case 5: // a new task fails, which pauses or rolls back an update or a rotation
		svc := h.View(name).GetService()
		for t := range h.Snapshot().TasksByService(id.Of(svc.GetId())) {
			if t.Revision == svc.GetTarget() && t.Observed == taskstate.Running {
				h.log = append(h.log, "a task of "+name+" fails")
				h.EndTask(t, &modelv1.TaskStatus{State: taskstate.Failed})
				break
			}
		}
	case 6, 7:
		h.run("service rollback -d " + name)
	case 8:
		h.rollBackTwice(name)
	}
	for range []int{0, 2, 30}[h.random.IntN(3)] {
		time.Sleep(time.Second) // virtual time
		h.check()
	}
}

func (h *rollbackHistory) run(line string) bool {
	r := h.RunLine(line)
	h.log = append(h.log, fmt.Sprintf("%s: %d %s", line, r.Code, r.Err))
	h.check()
	return r.Code == 0
}

// rollBackTwice checks that a second rollback undoes the first, unless the first one cancels a rotation or a restart.
func (h *rollbackHistory) rollBackTwice(name string) {
	before := h.View(name).GetTemplate()
	if !h.run("service rollback -d "+name) || filespec.DifferOnlyInVersions(before, h.View(name).GetTemplate()) {
		return
	}
	isRotating := filespec.IsRotating(password(h.Swarm)) // the rotation then fails, and also changes the service
	if ok := h.run("service rollback -d " + name); !isRotating && (!ok || !filespec.DifferOnlyInVersions(before, h.View(name).GetTemplate())) {
		h.Fatalf("two rollbacks lead from %v to %v:\n%s", before, h.View(name).GetTemplate(), strings.Join(h.log, "\n"))
	}
}

// check ends the test if the target of a service has an older version than the last completed rotation has stored.
func (h *rollbackHistory) check() {
	snap := h.Snapshot()
	newest := snap.NamedFile(modelv1.FileKind_FILE_KIND_SECRET, "pw")
	for svc := range snap.Services() {
		for _, r := range snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetSecrets() {
			if f := snap.File(id.Of(r.GetFile())); f == nil || f.GetNumber() < newest.GetNumber() {
				h.Fatalf("service %s has version %d, want at least %d:\n%s", svc.GetSpec().GetName(), f.GetNumber(), newest.GetNumber(), strings.Join(h.log, "\n"))
			}
		}
	}
}
