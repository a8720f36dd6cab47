package virtualtime

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/durable/durabletest"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// unlockKey returns the swarm's unlock key, as a manager shows it.
func (h *host) unlockKey() *controlv1.GetUnlockKeyResponse {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.control().GetUnlockKey(ctx, &controlv1.GetUnlockKeyRequest{})
	if err != nil {
		h.c.t.Fatalf("unlock key at %s: %v", h.name, err)
	}
	return resp
}

// rotateUnlockKey replaces the unlock key and returns the new one.
func (h *host) rotateUnlockKey() string {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.control().RotateUnlockKey(ctx, &controlv1.RotateUnlockKeyRequest{RequestId: requestID()})
	if err != nil {
		h.c.t.Fatalf("rotate the unlock key at %s: %v", h.name, err)
	}
	return resp.GetUnlockKey()
}

// unlock sends an unlock key to the host's daemon.
func (h *host) unlock(key string) error {
	ctx, stop := h.c.within(20 * time.Second)
	defer stop()
	_, err := h.local().Unlock(ctx, &localv1.UnlockRequest{UnlockKey: key})
	return err
}

func (h *host) mustUnlock(key string) {
	h.c.t.Helper()
	if err := h.unlock(key); err != nil {
		h.c.t.Fatalf("unlock %s: %v", h.name, err)
	}
}

// info returns the info of the host's daemon.
func (h *host) info() *localv1.InfoResponse {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.local().Info(ctx, &localv1.InfoRequest{})
	if err != nil {
		h.c.t.Fatalf("info at %s: %v", h.name, err)
	}
	return resp
}

// record returns the cluster's record, without its secrets.
func (h *host) record() *modelv1.Cluster {
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.control().GetCluster(ctx, &controlv1.GetClusterRequest{})
	if err != nil {
		return nil
	}
	return resp.GetCluster()
}

// autolock turns autolock on or off.
func (h *host) autolock(on bool) {
	h.c.t.Helper()
	spec := h.record().GetSpec()
	spec.Autolock = on
	h.updateSettings(spec)
}

// countSealed counts the encrypted values in a host's files for each data key. A log entry
// begins with the format, the key number and the length of the salt; a file begins with
// its magic bytes.
func (h *host) countSealed() map[uint32]int {
	h.c.t.Helper()
	found := map[uint32]int{}
	files, err := durabletest.Files(filepath.Join(h.disk, "state"))
	if err != nil {
		h.c.t.Fatal(err)
	}
	for path, data := range files {
		data = withoutPadding(data)
		for key := uint32(1); key < 20 && strings.Contains(path, "/raft/"); key++ {
			found[key] += bytes.Count(data, []byte{8, 1, 16, byte(key), 26, 16})
			found[key] += bytes.Count(data, append([]byte("skepbox\x01"), binary.BigEndian.AppendUint32(nil, key)...))
		}
	}
	return found
}

// withoutPadding cuts off the zeros at the end of a preallocated file, in whole blocks.
func withoutPadding(data []byte) []byte {
	zeros := make([]byte, 4096)
	for bytes.HasSuffix(data, zeros) {
		data = data[:len(data)-len(zeros)]
	}
	return data
}

// untilOnDisk is until for a condition that reads the hosts' files. It checks once a second, because each log has 128 MB.
func (c *cluster) untilOnDisk(most time.Duration, what string, ok func() bool) {
	c.t.Helper()
	for began := time.Now(); !ok(); time.Sleep(time.Second) {
		if time.Since(began) >= most {
			c.t.Fatalf("timed out after %v waiting for: %s", most, what)
		}
	}
}

// sealedOnlyWith reports whether all encrypted data on the host uses the given data key.
func (h *host) sealedOnlyWith(key uint32) bool {
	found := h.countSealed()
	for k, n := range found {
		if k != key && n > 0 {
			return false
		}
	}
	return found[key] > 0
}

// keyRotationComplete reports whether all managers use only the given data key and no rotation is
// in progress.
func (h *host) keyRotationComplete(key uint32, managers int) bool {
	c := h.record()
	clean := 0
	for _, k := range c.GetKeyHolders() {
		if k.GetClean() == key {
			clean++
		}
	}
	return c.GetDataKey().GetActive() == key && c.GetDataKey().GetSettled() && c.GetDataKey().GetOffered() == 0 && clean == managers && len(c.GetKeyHolders()) == managers
}

// TestLockedManagerWaitsForUnlockKey tests autolock from start to end.
func TestLockedManagerWaitsForUnlockKey(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, &modelv1.ClusterSpec{Autolock: true})
		ctx, stop := c.within(10 * time.Second)
		defer stop()
		anywhere := template("image")
		anywhere.Placement = nil
		if _, err := ms[0].control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: replicated("web", 3), Template: anywhere}); err != nil {
			t.Fatal(err)
		}
		c.until(10*time.Second, "a task on every manager", func() bool { return len(ms[2].containers.Running()) == 1 })
		key := ms[0].unlockKey()
		c.until(5*time.Second, "every manager locked with the first key", func() bool { return len(ms[1].unlockKey().GetBehind()) == 0 })

		last := ms[2]
		running := len(last.containers.Running())
		last.kill()
		last.start()
		if i := last.info(); i.GetState() != localv1.State_STATE_LOCKED || mustID(t, i.GetNode()) != last.id || i.GetLockNumber() != key.GetNumber() {
			t.Fatalf("info of a locked manager is %v, want state, node id and key number", i)
		}
		ctx, stop = c.within(10 * time.Second)
		defer stop()
		_, err := last.control().ListNodes(ctx, &controlv1.ListNodesRequest{})
		if err == nil || !strings.Contains(err.Error(), "this manager is locked") || !strings.Contains(rpc.RefusalOf(err).GetHint(), "ctl swarm unlock") {
			t.Errorf("ListNodes on a locked manager: %v, want an error with the unlock command", err)
		}
		if _, err := last.local().Leave(ctx, &localv1.LeaveRequest{}); !errdefs.IsFailedPrecondition(err) {
			t.Errorf("Leave on a locked manager: %v, want failed precondition", err)
		}
		_, err = last.local().Init(ctx, &localv1.InitRequest{ForceNewCluster: true})
		if err == nil || !strings.Contains(err.Error(), "this manager is locked") {
			t.Errorf("Init on a locked manager: %v, want an error", err)
		}
		time.Sleep(30 * time.Second)
		if n := len(last.containers.Running()); n != running {
			t.Errorf("%d containers run on a locked manager, want %d", n, running)
		}
		if err := last.unlock(ms[0].mistypedKey(key.GetUnlockKey())); !errdefs.IsInvalidArgument(err) {
			t.Errorf("unlock with a mistyped key: %v, want invalid argument", err)
		}
		last.mustUnlock(key.GetUnlockKey())
		c.until(20*time.Second, "the unlocked manager active", func() bool {
			return last.info().GetState() == localv1.State_STATE_ACTIVE && len(last.info().GetUnreachableManagers()) == 0 && last.record() != nil
		})
		if err := last.unlock(key.GetUnlockKey()); !errdefs.IsFailedPrecondition(err) {
			t.Errorf("second unlock: %v, want failed precondition", err)
		}
	})
}

// mistypedKey returns a key with two characters swapped.
func (h *host) mistypedKey(key string) string {
	b := []byte(key)
	for i := len(b) - 1; i > 0; i-- {
		if b[i] != b[i-1] {
			b[i], b[i-1] = b[i-1], b[i]
			break
		}
	}
	return string(b)
}

// TestManagerDownDuringRotationUnlocksWithPreviousKey checks that the manager
// unlocks with the old key once, and afterwards only with the new one.
func TestManagerDownDuringRotationUnlocksWithPreviousKey(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, &modelv1.ClusterSpec{Autolock: true})
		former := ms[0].unlockKey().GetUnlockKey()
		last := ms[2]
		last.kill()
		next := ms[0].rotateUnlockKey()
		c.until(5*time.Second, "only the stopped manager without the new key", func() bool {
			return fmt.Sprint(ms[0].unlockKey().GetBehind()) == fmt.Sprint([]string{last.name})
		})
		last.start()
		err := last.unlock(next)
		if !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "unlock key number 1") || !strings.Contains(rpc.RefusalOf(err).GetHint(), "use the previous key") {
			t.Errorf("unlock with the new key: %v, want permission denied", err)
		}
		last.mustUnlock(former)
		c.until(20*time.Second, "the new key on every manager", func() bool { return len(ms[0].unlockKey().GetBehind()) == 0 })
		for _, m := range ms {
			m.kill()
		}
		for _, m := range ms {
			m.start()
			if err := m.unlock(former); !errdefs.IsPermissionDenied(err) {
				t.Errorf("unlock %s with the previous key: %v, want permission denied", m.name, err)
			}
			m.mustUnlock(next)
		}
		c.until(20*time.Second, "the swarm responding again", func() bool { return ms[1].record() != nil })
	})
}

func TestAManagerThatIsLockedWhenAutolockEndsIsNamedUntilItIsUnlocked(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, &modelv1.ClusterSpec{Autolock: true})
		former, last := ms[0].unlockKey().GetUnlockKey(), ms[2]
		last.kill()
		last.start()
		ms[0].updateSettings(&modelv1.ClusterSpec{})
		hints := func(text string) func() bool {
			return func() bool {
				_, err := ms[0].control().GetUnlockKey(t.Context(), &controlv1.GetUnlockKeyRequest{})
				return strings.Contains(rpc.HintOf(err), text)
			}
		}
		c.until(10*time.Second, "a hint with only the locked manager", hints("which the swarm cannot show: "+last.name+";"))
		last.mustUnlock(former)
		c.until(20*time.Second, "a hint without managers", hints("--autolock=true"))
	})
}

// TestDemotionReplacesDataKey checks that the data key on every
// manager's disk is replaced while writes continue, and that the demoted node's disk
// needs no key.
func TestDemotionReplacesDataKey(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, &modelv1.ClusterSpec{Autolock: true})
		c.workers(1, ms[0])
		ms[0].mustRun("web", 3)
		for _, m := range ms {
			if !m.sealedOnlyWith(1) {
				t.Fatalf("%s: encrypted values by data key are %v, want key 1 only", m.name, m.countSealed())
			}
		}
		last := ms[2]
		if err := ms[0].update(last, asWorker, 0); err != nil {
			t.Fatal(err)
		}
		c.until(30*time.Second, "key 2 in use and key 1 removed", func() bool {
			_ = ms[0].update(ms[1], 0, modelv1.Availability(1+time.Now().UnixMilli()/20%2)) // adds more log entries
			return ms[0].keyRotationComplete(2, 2)
		})
		for _, m := range ms[:2] {
			if !m.sealedOnlyWith(2) {
				t.Errorf("%s: encrypted values by data key are %v, want key 2 only", m.name, m.countSealed())
			}
		}
		c.until(10*time.Second, "the demoted node without a lock", func() bool { return last.info().GetLockNumber() == 0 })
		last.kill()
		last.start()
		if last.info().GetState() == localv1.State_STATE_INACTIVE {
			t.Error("a starting member reports the state inactive")
		}
		c.until(10*time.Second, "the demoted node active without an unlock", func() bool { return last.info().GetState() == localv1.State_STATE_ACTIVE })
		if _, err := os.Stat(filepath.Join(last.disk, "state", "keys", "ring")); !os.IsNotExist(err) {
			t.Errorf("keyring on a worker: %v, want it removed", err)
		}
		key := ms[0].unlockKey().GetUnlockKey()
		ms[1].kill()
		ms[1].start()
		ms[1].mustUnlock(key)
		c.until(20*time.Second, "a manager restarted from its re-encrypted data", func() bool { return ms[1].record() != nil })
	})
}

// TestReturningManagerCompletesKeyRotation turns autolock on while a manager is down
// whose key is stored unencrypted. After its restart, the manager receives the keys,
// locks its own key and encrypts its disk again.
func TestReturningManagerCompletesKeyRotation(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		c.workers(1, ms[0])
		ms[0].mustRun("web", 3)
		last := ms[2]
		last.kill()
		ms[0].autolock(true)
		c.untilOnDisk(30*time.Second, "the new data key on both running managers", func() bool { return ms[0].sealedOnlyWith(2) && ms[1].sealedOnlyWith(2) })
		if ms[0].keyRotationComplete(2, 3) || !last.sealedOnlyWith(1) {
			t.Error("the rotation is complete for a stopped manager, want it incomplete")
		}
		last.start()
		c.untilOnDisk(30*time.Second, "the new data key on the restarted manager", func() bool { return ms[0].keyRotationComplete(2, 3) && last.sealedOnlyWith(2) })
		if n := last.info().GetLockNumber(); n != 1 {
			t.Errorf("the manager is locked with key %d, want 1", n)
		}
		last.kill()
		last.start()
		last.mustUnlock(ms[0].unlockKey().GetUnlockKey())
		c.until(20*time.Second, "the manager responding after its restart", func() bool { return last.record() != nil })
	})
}

// TestKeyRotationSurvivesLeaderLoss kills the leader at different moments of a data
// key rotation.
func TestKeyRotationSurvivesLeaderLoss(t *testing.T) {
	for _, after := range []time.Duration{0, 5, 20, 100} {
		t.Run(fmt.Sprint(int64(after), " ms"), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(3, nil)
				c.workers(1, ms[0])
				ms[0].mustRun("web", 2)
				leader := ms[0]
				leader.autolock(true)
				key := leader.unlockKey().GetUnlockKey()
				time.Sleep(after * time.Millisecond)
				leader.kill()
				time.Sleep(3 * time.Second)
				leader.start()
				if leader.info().GetState() == localv1.State_STATE_LOCKED {
					leader.mustUnlock(key)
				}
				c.untilOnDisk(60*time.Second, "the end of the rotation", func() bool {
					active := ms[1].record().GetDataKey().GetActive()
					if active < 2 || !ms[1].keyRotationComplete(active, 3) {
						return false
					}
					return ms[0].sealedOnlyWith(active) && ms[1].sealedOnlyWith(active) && ms[2].sealedOnlyWith(active)
				})
				c.until(10*time.Second, "every manager locked", func() bool { return len(ms[0].unlockKey().GetBehind()) == 0 })
			})
		})
	}
}
