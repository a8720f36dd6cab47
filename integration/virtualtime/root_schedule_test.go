package virtualtime

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/ca/issue/cfssltest"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/testenv"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const month = 30 * 24 * time.Hour

// stayOff lets much time pass without raft ticks.
func (h *host) stayOff(d time.Duration) {
	time.Sleep(time.Minute)
	h.shutdown()
	time.Sleep(d)
	h.start()
	time.Sleep(30 * time.Second)
}

// Three years have two billion raft ticks. So the hosts run for a moment in each week, and are off in between.
func TestASwarmWithAMonthlyRootRotationLivesThreeYearsWithoutAnAdmin(t *testing.T) {
	testenv.Long(t)
	inBubble(t, func(t *testing.T, c *cluster) {
		const week, weeks = 7 * 24 * time.Hour, 3 * 52
		m, backups := c.managers(1, nil)[0], t.TempDir()
		ws := c.workers(2, m)
		// A shutdown can interrupt the command.
		m.restartWithBackupCommand(`cd "` + backups + `" && /bin/cat >part && /bin/mv part "$SKEP_BACKUP_NAME"`)
		p := m.addPlatform(asViewer) // before the first backup
		m.updateSettings(&modelv1.ClusterSpec{
			RootRotation: int64(month), ManagerCertExpiry: int64(month), // it cannot renew while it is off
			Backup: &modelv1.BackupSchedule{Every: int64(3 * month), Recipients: []string{backupRecipient}},
		})
		traveller := c.jobWith(m.user(jobContext, asViewer, 3*month))
		rotations, waitedFor, running := map[string]bool{}, map[string]bool{}, c.hosts
		for n := range weeks {
			for _, h := range running {
				h.shutdown()
			}
			time.Sleep(week)
			if running = []*host{m, ws[0]}; n%9 >= 4 { // w2 is away for four weeks in nine
				running = append(running, ws[1])
			}
			for _, h := range running {
				h.start()
			}
			time.Sleep(15 * time.Second)
			if n%7 >= 4 { // the user is away for four weeks in seven
				if err := traveller.run(renew); err != nil && !rpc.IsEarlyRenewal(err) {
					t.Fatalf("week %d: the user is shut out: %v", n, err)
				}
			}
			if err := p.login().run(readRoot); err != nil {
				t.Fatalf("week %d: %v", n, err)
			}
			time.Sleep(15 * time.Second)
			root := m.root()
			for _, h := range running {
				if m.state(h) != ready || root.GetLast().GetLeftBehind() != 0 {
					t.Fatalf("week %d: %s is %v, and the last rotation was %v", n, h.name, m.state(h), root.GetLast())
				}
			}
			for _, s := range root.GetRotation().GetStragglers() {
				waitedFor[s.GetName()] = true
				if s.GetName() == "w2" && !slices.ContainsFunc(m.explain("w2"), func(f *controlv1.Finding) bool { return strings.Contains(f.GetCause(), "root CA waits") }) {
					t.Fatalf("week %d: explain does not name the rotation: %v", n, m.explain("w2"))
				}
			}
			if last := root.GetLast(); last != nil {
				rotations[string(last.GetId())] = true
				if saved := m.record().GetBackups().GetSavedAt(); saved < last.GetEndedAt() {
					t.Fatalf("week %d: the last backup is older than the end of the rotation", n)
				}
			}
		}
		if t.Logf("%d rotations", len(rotations)); len(rotations) < 15 || len(rotations) > 36 || len(waitedFor) != 1 || !waitedFor["w2"] {
			t.Errorf("%d rotations have waited for %v, want 15 to 36, and only the absent node", len(rotations), waitedFor)
		}

		for _, h := range running {
			h.kill()
		}
		files := must(filepath.Glob(backups + "/skep-*.backup"))
		restored := c.host("r1")
		restored.mustRestore(decryptBackup(t, files[0]), false)
		if _, err := p.exchange("10.0.0.99", p.token(), newKey(), restored.port()); err != nil {
			t.Errorf("a login after the restore of the oldest of %d backups: %v", len(files), err)
		}
	})
}

func TestARootIsAFindingAfterAYearUntilItsCommandHasRun(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{ManagerCertExpiry: int64(3 * month)})[0]
		wantCommands := func(want ...string) {
			t.Helper()
			checks := must(m.control().CheckSwarm(t.Context(), &controlv1.CheckSwarmRequest{})).GetChecks()
			var got []string
			for _, x := range checks[slices.IndexFunc(checks, func(c *controlv1.SwarmCheck) bool { return c.GetName() == "old-root" })].GetWeaknesses() {
				got = append(got, x.GetCommands()...)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("got the commands %q, want %q", got, want)
			}
		}
		for range 12 {
			m.stayOff(month)
		}
		wantCommands()
		m.stayOff(month)
		wantCommands("ctl swarm rotate root")
		if result := c.jobWith(m.user(jobContext, modelv1.UserRole_USER_ROLE_ADMIN, month)).rotate(nil, unharmed); result.ExitCode != 0 {
			t.Fatalf("the rotation ends with %+v", result)
		}
		wantCommands()
	})
}

func TestAScheduledRotationKeepsItsPolicyAndGetsABackupWhileItWaits(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		m.restartWithBackupCommand("/bin/cat >/dev/null")
		c.workers(1, m)[0].kill()
		m.updateSettings(&modelv1.ClusterSpec{RootRotation: int64(month), Backup: &modelv1.BackupSchedule{Every: int64(3 * month), Recipients: []string{backupRecipient}}})
		j := c.jobWith(m.user(jobContext, modelv1.UserRole_USER_ROLE_ADMIN, 3*month))
		if m.stayOff(month - time.Hour); m.root().GetRotation() != nil {
			t.Fatal("a rotation has begun before its time")
		}
		m.stayOff(time.Hour)
		begun := m.root().GetRotation()
		m.stayOff(48 * time.Hour)
		got, now := j.rotate(nil, unharmed), m.root().GetRotation()
		if got.ExitCode != 5 || !bytes.Equal(now.GetId(), begun.GetId()) || now.GetOnStraggler() != modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT || now.GetBehind() != 1 {
			t.Errorf("an admin's job ends with %+v and leaves %v, want 5 and the rotation waiting for one node", got, now)
		}
		if saved := m.record().GetBackups().GetSavedAt(); saved < begun.GetStartedAt() {
			t.Error("no backup has the next root")
		}
	})
}

func TestAScheduleAndAGivenRootExcludeEachOther(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		scheduled := &modelv1.ClusterSpec{RootRotation: int64(month)}
		m, root := c.managers(1, scheduled)[0], cfssltest.NewRoot(t, "ours")
		given := &controlv1.RotateRootRequest{RequestId: requestID(), Certificate: root.DER, Key: keyOf(t, root)}
		_, refusedRoot := m.control().RotateRoot(t.Context(), given)
		m.updateSettings(&modelv1.ClusterSpec{})
		m.mustRotate(given, []*host{m})
		_, refusedSchedule := m.control().UpdateCluster(t.Context(), &controlv1.UpdateClusterRequest{RequestId: requestID(), Spec: scheduled})
		for _, err := range []error{refusedRoot, refusedSchedule} {
			if err == nil || !strings.Contains(err.Error(), "both --root-rotation and a root of yours") {
				t.Errorf("got %v, want a refusal", err)
			}
		}
		m.rotate(&controlv1.RotateRootRequest{})
		c.until(2*time.Minute, "a root of the swarm", func() bool { return m.rotated(done) })
		m.updateSettings(scheduled)
	})
}

func TestAJobEndsAnOverdueRotationThatWaitsOnlyForIt(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		j := c.jobWith(m.user(jobContext, asRotator, month))
		m.rotateUntilRenewal()
		m.rotate(&controlv1.RotateRootRequest{OnStraggler: modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT})
		m.stayOff(25 * time.Hour)
		if behind := m.root().GetRotation().GetBehind(); behind != 1 {
			t.Fatalf("the rotation waits for %d, want the job", behind)
		}
		if got := j.rotate(nil, unharmed); got.ExitCode != 0 || m.root().GetRotation() != nil {
			t.Errorf("got %+v and %v, want 0 and no next rotation", got, m.root().GetRotation())
		}
	})
}

func TestAScheduleEndsNoJoinTokenEarly(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		const day = 24 * time.Hour
		m := c.managers(1, &modelv1.ClusterSpec{RootRotation: int64(2 * day)})[0]
		m.stayOff(2*day - time.Hour)
		token, _ := m.token(&controlv1.CreateTokenRequest{Ttl: int64(6 * day)})
		_, longer := m.control().CreateToken(t.Context(), &controlv1.CreateTokenRequest{RequestId: requestID(), SecretHash: make([]byte, 32), Role: asWorker, Ttl: int64(7 * day)})
		_, faster := m.control().UpdateCluster(t.Context(), &controlv1.UpdateClusterRequest{RequestId: requestID(), Spec: &modelv1.ClusterSpec{RootRotation: int64(day)}})
		for _, err := range []error{longer, faster} {
			if err == nil || !strings.Contains(err.Error(), "works through only 3 rotations") {
				t.Errorf("got %v, want a refusal", err)
			}
		}
		for _, d := range []time.Duration{time.Hour, 2 * day, 2 * day, 2*day - 2*time.Hour} {
			m.stayOff(d)
		}
		if _, err := c.host("w1").tryJoin(token, m); err != nil {
			t.Errorf("in the last hour of the token: %v", err)
		}
	})
}

// Each bubble begins at the same time, so the second one has the corrected clock.
func TestARotationFromAClockThatWasAheadShutsNobodyOut(t *testing.T) {
	testenv.Slow(t)
	image, bubble := filepath.Join(t.TempDir(), "state"), func(test func(*cluster)) {
		synctest.Test(t, func(t *testing.T) {
			c := &cluster{t: t, net: newNetwork(), log: newLogRecorder(t)}
			defer c.end()
			test(c)
		})
	}
	var user *contextstore.Context
	bubble(func(c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{RootRotation: int64(month)})[0]
		user = m.user(jobContext, asViewer, month)
		m.stayOff(month + 10*24*time.Hour)
		c.until(2*time.Minute, "a next root that signs", func() bool { return m.root().GetRotation().GetPhase() == modelv1.RootPhase_ROOT_PHASE_RENEW })
		m.shutdown()
		if err := os.CopyFS(image, os.DirFS(m.saveState())); err != nil {
			c.t.Fatal(err)
		}
	})
	bubble(func(c *cluster) {
		time.Sleep(time.Hour)
		m := c.host("m1")
		m.shutdown()
		m.loadState(image)
		m.start()
		time.Sleep(5 * time.Minute)
		if _, err := c.host("w1").tryJoin(m.defaultToken(), m); err != nil {
			c.t.Errorf("a join after the correction: %v", err)
		}
		if err := c.jobWith(user).run(readRoot); err != nil {
			c.t.Errorf("a user after the correction: %v", err)
		}
	})
}

func TestAScheduledRotationNeitherWaitsForAnIdleLoginNorEndsIt(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{ManagerCertExpiry: int64(3 * month)})[0]
		p := m.addPlatform(asViewer)
		m.updateSettings(&modelv1.ClusterSpec{RootRotation: int64(month)})
		m.stayOff(time.Until(clusterspec.NextRootRotation(m.record())) - 5*time.Minute)
		idle := p.login()
		m.stayOff(5 * time.Minute)
		c.until(time.Minute, "the end of the rotation", func() bool { return m.rotated(done) })
		m.stayOff(20 * time.Minute)
		if err := idle.run(readRoot); err != nil {
			t.Errorf("a login that was idle during the rotation: %v", err)
		}
	})
}
