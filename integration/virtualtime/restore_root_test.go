package virtualtime

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const formerRootFlag = "--trust-former-root"

// joinFormerRoot is joinAgain with the flag for a former root.
func (h *host) joinFormerRoot(token string, via *host) (*localv1.JoinResponse, error) {
	ctx, stop := h.c.within(20 * time.Second)
	defer stop()
	return h.local().Join(ctx, &localv1.JoinRequest{Token: token, Remotes: []string{via.addr}, TrustFormerRoot: true})
}

// rotateFully rotates the root and waits until the nodes trust only the new one.
func (h *host) rotateFully() {
	h.c.t.Helper()
	h.rotate(&controlv1.RotateRootRequest{})
	h.c.until(2*time.Minute, "the end of the rotation", func() bool { return h.rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) })
	time.Sleep(5 * time.Second)
}

func TestANodeReturnsToABackupFromBeforeRootRotationsWithItsContainers(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		m.mustRun("web", 2)
		tasks, data := ids(m.tasks("web", isRunning)), m.mustBackup()
		for range 4 { // more than cross certificates can link
			m.rotateFully()
		}
		m.kill()
		r := c.host("r1")
		token := r.mustRestore(data, false).GetWorkerToken()
		if _, err := w.joinAgain(token, r); !strings.Contains(rpc.HintOf(err), formerRootFlag) {
			t.Fatalf("the printed join: %v, hint %q; want %s", err, rpc.HintOf(err), formerRootFlag)
		}
		if resp, err := w.joinFormerRoot(token, r); err != nil || mustID(t, resp.GetNode()) != w.id {
			t.Fatalf("the join that the hint names: %v, %v; want node %s", resp, err, w.id)
		}
		r.awaitWorking(r, w)
		c.checkOnlyRoot(r.root().GetCertificates()[0], w)
		if after := ids(r.tasks("web", isRunning)); !slices.Equal(after, tasks) {
			t.Errorf("tasks %v run, want %v", after, tasks)
		}
		for _, task := range w.containers.Tasks() {
			if n := w.containers.Starts(task); n != 1 {
				t.Errorf("task %s was started %d times, want once", task, n)
			}
		}
	})
}

// TestANodeDoesNotReturnToACompromisedRootByItself: a swarm with the former keys answers at the address of the node's
// manager, and a script on the node repeats its first join.
func TestANodeDoesNotReturnToACompromisedRootByItself(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(2, nil)
		w := c.workers(1, ms[0])[0]
		token, data := ms[0].defaultToken(), ms[1].mustBackup()
		former, _ := w.credential()
		ms[0].declareCompromised(ms[1], true)
		c.until(5*time.Minute, "the end of the recovery", ms[0].recoveryComplete)
		time.Sleep(5 * time.Second)
		root := ms[0].root().GetCertificates()[0]
		if err := c.tryCertificate(ms[0], former); err == nil {
			t.Error("the swarm accepts the former certificate of the worker")
		}
		ms[1].kill()
		ms[0].mustRestore(data, true)
		if _, err := w.joinAgain(token, ms[0]); err == nil || !strings.Contains(err.Error(), "can act as a manager") {
			t.Errorf("join with the old token: %v, want a refusal that names the risk", err)
		}
		time.Sleep(3 * lease)
		if ms[0].state(w) == ready {
			t.Error("the worker has a session with a manager of the former root")
		}
		c.checkOnlyRoot(root, w)
	})
}

func TestANodeThatMissedARotationNamesIt(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		w.kill()
		m.rotate(&controlv1.RotateRootRequest{Deadline: int64(time.Minute), OnStraggler: quarantine})
		c.until(5*time.Minute, "the end of the rotation", func() bool { return m.rotated(modelv1.RootOutcome_ROOT_OUTCOME_QUARANTINED) })
		time.Sleep(5 * time.Second)
		w.start()
		_, err := w.joinFormerRoot(m.defaultToken(), m)
		if err == nil || !strings.Contains(err.Error(), "the root was rotated") || !strings.Contains(rpc.HintOf(err), "ctl swarm leave --force") {
			t.Errorf("join: %v, hint %q; want the rotation and how to leave", err, rpc.HintOf(err))
		}
	})
}

func TestARestoreFindsManagersThatHaveRotatedTheirRoot(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{NoStandingTokens: true})[0]
		data := m.mustBackup()
		m.rotateFully()
		cutPower([]*host{m}, 6*day) // its next certificate has no path from the former root
		was := identityOf(t, m).Generation
		c.until(time.Minute, "the renewal", func() bool { return identityOf(t, m).Generation > was })
		if _, err := c.host("r1").restore(data, false); err == nil || !strings.Contains(err.Error(), m.port()) {
			t.Errorf("restore beside the swarm: %v, want an error with its manager", err)
		}
	})
}

func TestARestoreNamesTheUsersWithAccessAndAMissingBackupCommand(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		plain := m.mustBackup()
		m.user("alice", modelv1.UserRole_USER_ROLE_ADMIN, 30*day)
		m.user("expired", asViewer, time.Hour)
		m.updateSettings(&modelv1.ClusterSpec{Backup: &modelv1.BackupSchedule{Every: int64(time.Hour), Recipients: []string{backupRecipient}}})
		data := m.mustBackup()
		cutPower([]*host{m}, day)
		got := strings.Join(m.mustRestore(data, true).GetWarnings(), "\n")
		if !strings.Contains(got, "backup: alice (admin); remove") || !strings.Contains(got, "--backup-command") {
			t.Errorf("warnings %q, want only alice, and the backup command", got)
		}
		if got := m.mustRestore(plain, true).GetWarnings(); len(got) > 0 {
			t.Errorf("warnings %q without users and a schedule, want none", got)
		}
	})
}
