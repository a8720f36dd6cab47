package virtualtime

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// saveUnlockKeyToFile restarts the daemon with commands that keep the unlock key in a file on its disk. The save command fails
// while the disk has the file "broken".
func (h *host) saveUnlockKeyToFile() {
	h.shutdown()
	cd := "cd " + h.disk + " && "
	h.unlockCommand, h.unlockSaveCommand = cd+"/bin/cat key", cd+"test ! -e broken && /bin/cat >key.new && /bin/mv key.new key"
	h.start()
}

func (h *host) savedUnlockKeys() string {
	text, _ := os.ReadFile(filepath.Join(h.disk, "key")) // a missing file has no key
	return strings.TrimSpace(string(text))
}

// awaitSavedKey waits until the swarm reports the unlock key as saved, and the file of each host has only that key.
func (c *cluster) awaitSavedKey(hosts ...*host) {
	c.t.Helper()
	c.until(time.Minute, "only the current unlock key in each file", func() bool {
		now := hosts[0].unlockKey()
		for _, h := range hosts {
			if h.savedUnlockKeys() != now.GetUnlockKey() {
				return false
			}
		}
		return len(now.GetUnsaved()) == 0
	})
}

// powerCycle cuts the power of all hosts at once, and waits until they are active again without an operator.
func (c *cluster) powerCycle(hosts ...*host) {
	c.t.Helper()
	for _, h := range hosts {
		h.kill()
	}
	for _, h := range hosts {
		h.boot()
		h.start()
	}
	for _, h := range hosts {
		c.until(time.Minute, h.name+" active", func() bool { return h.info().GetState() == localv1.State_STATE_ACTIVE })
	}
}

func (c *cluster) managersThatSaveTheKey() []*host {
	ms := c.managers(3, nil)
	for _, m := range ms {
		m.saveUnlockKeyToFile()
		m.ready(3)
	}
	ms[0].autolock(true)
	c.awaitSavedKey(ms...)
	return ms
}

func TestManagersUnlockThemselvesAfterEachChangeOfTheUnlockKey(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managersThatSaveTheKey()
		c.powerCycle(ms...)

		ms[0].rotateUnlockKey()
		ms[0].rotateUnlockKey()
		c.powerCycle(ms...) // some managers have not applied the rotations yet
		c.awaitSavedKey(ms...)

		ms[2].kill()
		ms[0].rotateUnlockKey()
		c.awaitSavedKey(ms[:2]...)
		ms[0].rotateUnlockKey()
		c.awaitSavedKey(ms[:2]...)
		c.powerCycle(ms[2])
		c.awaitSavedKey(ms...)
		c.powerCycle(ms...)

		ms[2].kill()
		ms[0].autolock(false)
		c.powerCycle(ms...)
		c.until(time.Minute, "m3 without a lock", func() bool { return ms[2].info().GetLockNumber() == 0 })
		ms[0].autolock(true)
		c.awaitSavedKey(ms...)
		c.powerCycle(ms...)
	})
}

func TestAManagerWithoutASaveCommandIsNamedIfAnotherHasOne(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.host("m1")
		m.saveUnlockKeyToFile()
		m.init(&modelv1.ClusterSpec{Autolock: true})
		w := c.workers(1, m)[0]
		m.ready(2)
		c.awaitSavedKey(m)
		if err := m.update(w, modelv1.Role_ROLE_MANAGER, modelv1.Availability_AVAILABILITY_ACTIVE); err != nil {
			t.Fatal(err)
		}
		c.until(time.Minute, "w1 named", func() bool {
			unsaved := m.unlockKey().GetUnsaved()
			return len(unsaved) == 1 && unsaved[0].GetManager() == w.name && strings.Contains(unsaved[0].GetFault(), "no --unlock-save-command")
		})
	})
}

func TestANewAPromotedAndARestoredManagerSaveTheUnlockKey(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.host("m1")
		m.saveUnlockKeyToFile()
		m.init(&modelv1.ClusterSpec{Autolock: true})
		c.powerCycle(m)

		w := c.workers(1, m)[0]
		w.saveUnlockKeyToFile()
		m.ready(2)
		if w.savedUnlockKeys() != "" {
			t.Error("a worker has saved an unlock key")
		}
		if err := m.update(w, modelv1.Role_ROLE_MANAGER, modelv1.Availability_AVAILABILITY_ACTIVE); err != nil {
			t.Fatal(err)
		}
		c.until(time.Minute, "w1 a voter", func() bool { return m.nodes()[w.name].GetManager().GetVoter() })
		c.awaitSavedKey(m, w)
		c.powerCycle(m, w)

		backup := m.mustBackup()
		m.kill()
		w.kill()
		r := c.host("r1")
		r.saveUnlockKeyToFile()
		r.mustRestore(backup, false)
		c.powerCycle(r)
	})
}

// unsavedKeyFindings returns the findings of the check unsaved-unlock-key.
func (h *host) unsavedKeyFindings() (found []string) {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.control().CheckSwarm(ctx, &controlv1.CheckSwarmRequest{})
	if err != nil {
		h.c.t.Fatal(err)
	}
	for _, check := range resp.GetChecks() {
		for _, w := range check.GetWeaknesses() {
			if check.GetName() == "unsaved-unlock-key" {
				found = append(found, w.GetObject()+": "+w.GetDetail())
			}
		}
	}
	return found
}

func TestTheSwarmNamesAManagerUntilItHasSavedTheUnlockKey(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		const fault = "the save command has failed: exit status 1"
		ms := c.managersThatSaveTheKey()
		broken := filepath.Join(ms[2].disk, "broken")
		rotateWithBrokenCommand := func() (key string) {
			if err := os.WriteFile(broken, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			key = ms[0].rotateUnlockKey()
			c.until(10*time.Second, "all managers with the new key, and the fault of m3", func() bool {
				now := ms[0].unlockKey()
				unsaved := now.GetUnsaved()
				if len(unsaved) == 0 {
					t.Fatal("the swarm has reported the key as saved")
				}
				return len(now.GetBehind()) == 0 && len(unsaved) == 1 && unsaved[0].GetManager() == "m3" && unsaved[0].GetFault() == fault
			})
			if found := ms[0].unsavedKeyFindings(); len(found) != 1 || !strings.HasPrefix(found[0], "m3: ") || !strings.HasSuffix(found[0], fault) {
				t.Errorf("the check finds %q, want m3 with its fault", found)
			}
			return key
		}
		repair := func() {
			if err := os.Remove(broken); err != nil {
				t.Fatal(err)
			}
		}

		rotateWithBrokenCommand()
		repair()
		c.awaitSavedKey(ms...)
		if found := ms[0].unsavedKeyFindings(); len(found) > 0 {
			t.Errorf("the check still finds %q", found)
		}

		key := rotateWithBrokenCommand()
		ms[2].kill()
		repair()
		ms[2].start()
		c.throughout(time.Minute, "m3 locked", func() bool { return ms[2].info().GetState() == localv1.State_STATE_LOCKED })
		if found := ms[0].unsavedKeyFindings(); len(found) != 1 {
			t.Errorf("the check finds %q, want the reason why m3 is down", found)
		}
		ms[2].mustUnlock(key)
		c.awaitSavedKey(ms...)
		c.powerCycle(ms...)
	})
}
