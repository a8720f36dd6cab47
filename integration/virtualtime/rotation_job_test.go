package virtualtime

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	ctl "github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/keys"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/sealed"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A fuse kills a job after some steps. Each write to a connection is a step, and so are the moments before and after a write of the unlock key.
type fuse struct {
	left atomic.Int64
	kill context.CancelFunc
}

var errKilled = errors.New("killed")

func (f *fuse) step() error {
	if f.left.Add(-1) >= 0 {
		return nil
	}
	f.kill()
	return errKilled
}

type fusedConn struct {
	net.Conn
	*fuse
}

func (c fusedConn) Write(p []byte) (int, error) {
	if c.left.Load() < 0 {
		return 0, errKilled
	}
	n, err := c.Conn.Write(p)
	return n, errors.Join(err, c.step())
}

type fusedStore struct {
	keys.UnlockKeyStore
	*fuse
}

func (s fusedStore) Store(ctx context.Context, unlockKeys []string) error {
	if err := s.step(); err != nil {
		return err
	}
	return errors.Join(s.UnlockKeyStore.Store(ctx, unlockKeys), s.step())
}

// A jobResult is the last line of "ctl swarm rotate".
type jobResult struct {
	State, Rotation, Error string
	Rotated                []string
	Nodes, Renewed         int
	ExitCode               int `json:"exit_code"`
	killed                 bool
}

// unharmed is more steps than any job has.
const unharmed = 1 << 62

// rotate runs "ctl swarm rotate" with the root and the tokens, and with the unlock key if there is a store.
func (j remoteJob) rotate(store keys.UnlockKeyStore, killAfter int64) (result jobResult) {
	var out strings.Builder
	streams, f, dial := *j.streams, &fuse{}, j.dial
	streams.Out, j.streams = &out, &streams
	f.left.Store(killAfter)
	j.dial = func(ctx context.Context, address string) (net.Conn, error) {
		c, err := dial(ctx, address)
		return fusedConn{c, f}, err
	}
	err := j.run(func(_ context.Context, api *ctl.Conn) error {
		var ctx context.Context
		ctx, f.kill = context.WithCancel(j.c.t.Context())
		defer f.kill()
		job := keys.Job{API: api, Limit: ctl.AnswerTimeout, Tokens: true, Root: &controlv1.RotateRootRequest{RequestId: requestID(), OnStraggler: quarantine}}
		if j.routine {
			job.Root.OnStraggler, job.Root.Deadline = modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT, int64(time.Hour)
		}
		if store != nil {
			job.UnlockKeys = fusedStore{store, f}
		}
		return job.Run(ctx)
	})
	if jsonErr := json.Unmarshal([]byte(out.String()), &result); jsonErr != nil || result.ExitCode != iostreams.Code(err) {
		j.c.t.Errorf("the job has printed %q and returned %v", &out, err)
	}
	result.killed = f.left.Load() < 0
	return result
}

func (r jobResult) rotatedAll() bool {
	return r.ExitCode == 0 && r.State == "done" && slices.Equal(r.Rotated, []string{"tokens", "unlock-key", "root"})
}

// lockedSwarm returns three managers with autolock, and the file in which the operator has stored the key.
func (c *cluster) lockedSwarm() (ms []*host, file keys.UnlockKeyFile) {
	ms, file = c.managers(3, &modelv1.ClusterSpec{Autolock: true}), keys.UnlockKeyFile(filepath.Join(c.t.TempDir(), "unlock-key"))
	if err := file.Store(c.t.Context(), []string{ms[0].unlockKey().GetUnlockKey()}); err != nil {
		c.t.Fatal(err)
	}
	return ms, file
}

func (c *cluster) stored(file keys.UnlockKeyFile) string {
	return strings.TrimSpace(string(mustRead(c.t, string(file))))
}

// cutPower restarts all managers, and unlocks them with the file.
func (c *cluster) cutPower(ms []*host, file keys.UnlockKeyFile) {
	c.t.Helper()
	for _, m := range ms {
		m.kill()
	}
	for _, m := range ms {
		m.start()
		m.mustUnlock(c.stored(file))
	}
	c.until(time.Minute, "a leader", func() bool { return ms[0].root() != nil })
}

func TestAJobThatIsKilledAtAnyStepLosesNoKeyAndTheNextRunEndsTheWork(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms, file := c.lockedSwarm()
		j, twoKeys, inRotation := ms[0].remoteJob(), 0, 0
		stride := int64(inTier(3, 1)) // odd, so that both kinds of step occur
		for step := int64(0); j.rotate(file, step).killed; step += stride {
			if strings.Contains(c.stored(file), " ") {
				twoKeys++
			}
			if step%2 == 0 {
				time.Sleep(time.Second) // the last request arrives, and the managers act on it
			}
			c.cutPower(ms, file)
			running := ms[0].root().GetRotation()
			if running != nil {
				inRotation++
			}
			if next := j.rotate(file, unharmed); !next.rotatedAll() || c.stored(file) != ms[0].unlockKey().GetUnlockKey() {
				t.Fatalf("after a kill at step %d, the next run ends with %+v, and the file has %d keys", step, next, len(strings.Fields(c.stored(file))))
			}
		}
		if t.Logf("%d kills left two keys, and %d a rotation", twoKeys, inRotation); twoKeys == 0 || inRotation == 0 {
			t.Error("want both")
		}
	})
}

// A slowStore is a place such as a vault, which has no lock. It checks each write when that arrives.
type slowStore struct {
	keys.UnlockKeyFile
	delay time.Duration
	check func(unlockKeys []string)
}

func (s slowStore) Store(ctx context.Context, unlockKeys []string) error {
	time.Sleep(s.delay)
	s.check(unlockKeys)
	return s.UnlockKeyFile.Store(ctx, unlockKeys)
}

func TestTwoJobsAtOnceRotateOneRootAndNeverOverwriteTheCurrentUnlockKey(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms, file := c.lockedSwarm()
		j, check := ms[0].remoteJob(), func(unlockKeys []string) {
			if !slices.Contains(unlockKeys, ms[0].unlockKey().GetUnlockKey()) {
				t.Error("a write lacks the current key")
			}
		}
		for _, delays := range [][2]time.Duration{{0, 0}, {0, 5 * time.Second}, {time.Second, clusterspec.UnlockKeyWrite}} {
			var both sync.WaitGroup
			var results [2]jobResult
			for i := range results {
				both.Go(func() { results[i] = j.rotate(slowStore{file, delays[i], check}, unharmed) })
			}
			both.Wait()
			if !results[0].rotatedAll() || !results[1].rotatedAll() || results[0].Rotation != results[1].Rotation || c.stored(file) != ms[0].unlockKey().GetUnlockKey() {
				t.Errorf("with writes of %v: got %+v, want one rotation and the current key", delays, results)
			}
		}
	})
}

// A pausedStore is a file that calls a function after the job has read the key, and another after each write.
type pausedStore struct {
	keys.UnlockKeyFile
	afterRead  func()
	afterWrite func() error
}

func (p pausedStore) CopyOthers(current string) ([]string, string, error) {
	p.afterRead()
	return p.UnlockKeyFile.CopyOthers(current)
}

func (p pausedStore) Store(ctx context.Context, unlockKeys []string) error {
	return errors.Join(p.UnlockKeyFile.Store(ctx, unlockKeys), p.afterWrite())
}

func TestAJobThatWasOvertakenNeitherWritesNorRotates(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms, file := c.lockedSwarm()
		j, stopped := ms[0].remoteJob(), pausedStore{file, func() {}, func() error { return errKilled }}
		for _, slow := range []pausedStore{
			{file, func() { j.rotate(file, unharmed) }, func() error { return nil }},
			{file, func() {}, func() error { j.rotate(stopped, unharmed); return nil }},
		} {
			if got := j.rotate(slow, unharmed); !strings.Contains(got.Error, "another one has taken over") || !strings.Contains(c.stored(file), ms[0].unlockKey().GetUnlockKey()) {
				t.Errorf("got %+v, want a refusal and the current key in the file", got)
			}
		}
	})
}

func TestAJobDropsNoKeyWhenAnAdminRotatesToo(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms, file := c.managers(5, &modelv1.ClusterSpec{Autolock: true}), keys.UnlockKeyFile(filepath.Join(t.TempDir(), "unlock-key"))
		j := ms[0].remoteJob()
		var admin sync.WaitGroup
		got := j.rotate(pausedStore{file, func() {}, func() error {
			ms[4].kill() // it keeps the first key
			admin.Go(func() {
				time.Sleep(3 * time.Second)
				ms[3].kill() // and this one the job's
				ms[0].rotateUnlockKey()
			})
			return nil
		}}, unharmed)
		admin.Wait()
		if !strings.Contains(got.Error, "that key is not stored") || j.rotate(file, unharmed).ExitCode != iostreams.ExitPartial {
			t.Errorf("got %+v, want a failure, and 4 from the next run", got)
		}
		c.cutPower(ms, file)
	})
}

func TestARestoreWarnsOfTheUnlockKeyThatItBringsBack(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{Autolock: true})[0]
		backup := m.mustBackup()
		m.kill()
		if got := c.host("r1").mustRestore(backup, false).GetWarnings(); !strings.Contains(strings.Join(got, ""), "the unlock key is that of the backup") {
			t.Errorf("got the warnings %q", got)
		}
	})
}

func TestAJobKeepsTheKeysInAFileThatLacksTheCurrentOne(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms, file := c.lockedSwarm()
		j, former := ms[0].remoteJob(), c.stored(file)
		c.until(time.Minute, "all managers with the key", func() bool { return len(ms[0].unlockKey().GetBehind()) == 0 })
		ms[2].kill()
		time.Sleep(10 * time.Second)
		for range sealed.MaxUnlockKeys {
			current := ms[0].rotateUnlockKey()
			if got := j.rotate(file, unharmed); got.ExitCode != iostreams.ExitPartial || !strings.HasSuffix(c.stored(file), current) {
				t.Errorf("got %+v, want 4 and the admin's key in the file", got)
			}
		}
		if kept := must(filepath.Glob(string(file) + ".*")); len(kept) != sealed.MaxUnlockKeys || c.stored(keys.UnlockKeyFile(kept[0])) != former {
			t.Errorf("the files %q do not begin with the key of m3", kept)
		}
		c.cutPower(ms, file)
	})
}

func TestAJobKeepsTheKeyOfAManagerThatIsDown(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms, file := c.lockedSwarm()
		j := ms[0].remoteJob()
		c.until(time.Minute, "all managers with the key", func() bool { return len(ms[0].unlockKey().GetBehind()) == 0 })
		ms[2].kill()
		err := j.run(func(ctx context.Context, api *ctl.Conn) error {
			return (&keys.Job{API: api, Limit: ctl.AnswerTimeout, UnlockKeys: file}).Run(ctx)
		})
		if err != nil {
			t.Fatal(err)
		}
		both := c.stored(file)
		if next := j.rotate(file, unharmed); next.ExitCode != iostreams.ExitPartial || !strings.Contains(next.Error, "m3") || c.stored(file) != both || ms[0].root().GetRotation() != nil {
			t.Errorf("the next run ends with %+v, want 4 before it changes the file or the root", next)
		}
		c.cutPower(ms, file)
	})
}

func TestAJobRotatesNoKeyThatItCannotStore(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms, file := c.lockedSwarm()
		j, foreign := ms[0].remoteJob(), filepath.Join(t.TempDir(), "notes")
		if err := os.WriteFile(foreign, []byte("notes"), 0o600); err != nil {
			t.Fatal(err)
		}
		for want, store := range map[string]keys.UnlockKeyStore{
			"no such file": keys.UnlockKeyFile(filepath.Join(t.TempDir(), "missing", "key")), "something else": keys.UnlockKeyFile(foreign),
			"has not read": keys.UnlockKeyCommand{Line: "cat " + string(file)}, "regular file": keys.UnlockKeyFile(t.TempDir() + "/"),
			`"vault is sealed"`: keys.UnlockKeyCommand{Line: "echo vault is sealed >&2; exit 1"}, "exit status 2": keys.UnlockKeyCommand{Line: "read -r key; echo $key >&2; exit 2"},
		} {
			if got := j.rotate(store, unharmed); got.ExitCode != 1 || !strings.Contains(got.Error, want) || strings.Contains(got.Error, "SKEPKEY") {
				t.Errorf("got %+v, want 1 and %q", got, want)
			}
		}
		if c.stored(file) != ms[0].unlockKey().GetUnlockKey() {
			t.Error("the unlock key was rotated")
		}
	})
}

func TestAJobWhoseLoginEndsFirstExitsWithFive(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{NoStandingTokens: true})[0]
		p, absent := m.addPlatform(asRotator), m.remoteJob()
		first := p.login().rotate(nil, unharmed)
		if first.ExitCode != iostreams.ExitDeadline || first.State != "renew" || len(first.Rotated) != 0 {
			t.Fatalf("got %+v, want 5 during the rotation", first)
		}
		var back sync.WaitGroup
		back.Go(func() {
			time.Sleep(time.Minute)
			if err := absent.run(renew); err != nil {
				t.Error(err)
			}
		})
		if next := p.login().rotate(nil, unharmed); next.ExitCode != 0 || next.Rotation != first.Rotation {
			t.Errorf("the next run ends with %+v, want the same rotation done", next)
		}
		back.Wait()
	})
}

func TestAJobWithoutAQuorumExitsWithThree(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		j := ms[0].remoteJob()
		for _, m := range slices.Backward(ms) {
			if m.kill(); m != ms[2] {
				time.Sleep(5 * time.Second)
				if got := j.rotate(nil, unharmed); got.ExitCode != iostreams.ExitUnreachable {
					t.Errorf("after the loss of %s: got %+v, want 3", m.name, got)
				}
			}
		}
	})
}
