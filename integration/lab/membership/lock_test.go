//go:build lab

package membership

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/testenv"
)

// newLockedManagers creates managers with autolock, each with its own disk.
func newLockedManagers(t *testing.T, names ...string) *swarm {
	t.Helper()
	s := &swarm{fixture.NewHostsWithoutPower(t, names...)}
	for _, name := range names {
		h := s.Hosts[name]
		if err := errors.Join(h.CreateDisk(768<<20), h.Boot(s.Ctx), h.StartDaemon(s.Ctx)); err != nil {
			t.Fatal(err)
		}
		s.Until(name, "ctl info", "Swarm: inactive")
	}
	s.Must(names[0], "ctl swarm init --autolock", "SKEPKEY-1-")
	for _, name := range names[1:] {
		s.join(name, "manager", names[0])
	}
	s.awaitNewUnlockKey(names[0])
	return s
}

// votingRow returns a command that prints the row of a reachable manager.
func votingRow(host string) string { return row(host) + ` | grep -E ' (Reachable|Leader) '` }

// unlockKey returns the swarm's unlock key.
func (s *swarm) unlockKey(host string) string {
	s.Helper()
	return strings.TrimSpace(s.Must(host, "ctl swarm unlock-key -q"))
}

// awaitNewUnlockKey waits until no manager unlocks with a previous key.
func (s *swarm) awaitNewUnlockKey(host string) {
	s.Helper()
	s.Until(host, `ctl swarm unlock-key >/tmp/out 2>&1; grep -q 'still open with a former key' /tmp/out || echo all of them`, "all of them")
}

// powerOff cuts a host's power.
func (s *swarm) powerOff(host string) {
	s.Helper()
	if err := s.Hosts[host].Kill(); err != nil {
		s.Fatal(err)
	}
}

// bootLocked starts a host again and waits until it reports that it is locked.
func (s *swarm) bootLocked(host string) {
	s.Helper()
	if err := errors.Join(s.Hosts[host].Boot(s.Ctx), s.Hosts[host].StartDaemon(s.Ctx)); err != nil {
		s.Fatal(err)
	}
	s.Until(host, "ctl info", "Swarm: locked")
	s.Must(host, "ctl explain self", host+": this manager is locked, and needs unlock key ", "next: ctl swarm unlock\n")
}

// unlock sends a key to a host and reports whether that unlocked it.
func (s *swarm) unlock(host, key string) bool {
	s.Helper()
	return s.Run(host, "echo "+key+" | ctl swarm unlock").Code == 0
}

// filesSealedWith returns the files of a stopped host that contain data encrypted with an
// unlock key: one or two key-encryption keys (docs/reference/disk-formats.md).
func (s *swarm) filesSealedWith(host, key string) (names []string) {
	s.Helper()
	unlock, err := sealed.ParseUnlockKey(sealed.NewSecret([]byte(key)))
	if err != nil {
		s.Fatal(err)
	}
	dir, searched := filepath.Join(s.Hosts[host].Dir(), "state"), 0
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || strings.HasPrefix(path, filepath.Join(dir, "containerd")) {
			return err // containerd has no keys
		}
		data, err := os.ReadFile(path)
		if searched++; holdsSealed(data, unlock) {
			names = append(names, strings.TrimPrefix(path, dir))
		}
		return err
	})
	if err != nil || searched < 6 {
		s.Fatalf("searched %d files of %s: %v", searched, host, err)
	}
	return names
}

var base64Text = regexp.MustCompile(`[A-Za-z0-9+/]{60,}={0,2}`)

// holdsSealed reports whether data contains key-encryption keys encrypted with an unlock
// key, as bytes or in base64.
func holdsSealed(data []byte, unlock sealed.Secret) bool {
	const overhead = 1 + 16 + 12 + 16 // format, salt, nonce, tag
	// The log and a full disk have files that end in many megabytes of zeros. A value can end in a few.
	data = data[:min(len(data), len(bytes.TrimRight(data, "\x00"))+overhead)]
	opens := func(box []byte) bool {
		for number := uint64(0); number < 5; number++ {
			place := binary.BigEndian.AppendUint64([]byte("skep locked kek v1"), number)
			if _, err := sealed.Unwrap(unlock, box, place); err == nil {
				return true
			}
		}
		return false
	}
	for _, word := range base64Text.FindAll(data, -1) {
		if box, err := base64.StdEncoding.DecodeString(string(word)); err == nil && opens(box) {
			return true
		}
	}
	for at := 0; at < len(data); at++ {
		next := bytes.IndexByte(data[at:], 1) // an encrypted value begins with its format
		if next < 0 {
			return false
		}
		at += next
		for _, size := range []int{overhead + 32, overhead + 64} {
			if at+size <= len(data) && opens(data[at:at+size]) {
				return true
			}
		}
	}
	return false
}

// TestRotatedUnlockKeyDecryptsNothing reboots the managers one
// after another. It then rotates the unlock key and reboots all at once. No file on any
// disk may decrypt with the previous key.
func TestRotatedUnlockKeyDecryptsNothing(t *testing.T) {
	t.Parallel()
	names := []string{"m1", "m2", "m3"}
	s := newLockedManagers(t, names...)
	former := s.unlockKey("m1")
	for i, name := range names {
		other := names[(i+1)%len(names)]
		s.powerOff(name)
		s.bootLocked(name)
		if !s.unlock(name, former) {
			t.Fatalf("unlock %s: failed with the valid key", name)
		}
		s.Until(other, votingRow(name), "Ready Active")
	}
	s.Until("m1", "ctl swarm unlock-key --rotate", "Successfully rotated manager unlock key.")
	next := s.unlockKey("m1")
	s.awaitNewUnlockKey("m1")
	for _, name := range names {
		s.powerOff(name)
	}
	for _, name := range names {
		if found := s.filesSealedWith(name, former); len(found) > 0 {
			t.Errorf("%s: the previous key decrypts data in %q, want none", name, found)
		}
		if found := s.filesSealedWith(name, next); len(found) != 1 || found[0] != "/keys/kek" {
			t.Errorf("%s: the unlock key decrypts data in %q, want only /keys/kek", name, found)
		}
	}
	for _, name := range names {
		s.bootLocked(name)
		if s.unlock(name, former) {
			t.Errorf("%s unlocks with the previous key, want an error", name)
		}
		if !s.unlock(name, next) {
			t.Fatalf("unlock %s: failed with the valid key", name)
		}
	}
	for _, name := range names {
		s.Until("m2", votingRow(name), "Ready Active")
	}
}

// TestUnlockKeyRotationWithFullDisk checks that
// the swarm reports the manager as outdated. The manager unlocks with the previous key if
// its host reboots, and receives the new one once there is space.
func TestUnlockKeyRotationWithFullDisk(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	s := newLockedManagers(t, "m1", "m2", "m3")
	former := s.unlockKey("m1")
	if err := s.Hosts["m3"].FillDisk(0); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", "ctl swarm unlock-key --rotate", "Successfully rotated manager unlock key.")
	next := s.unlockKey("m1")
	s.Until("m1", "ctl swarm unlock-key 2>&1", "these managers still open with a former key until they receive the new one: m3")
	s.Until("m1", "ctl explain m3", "m3: it gets no new tasks, because it has a full disk\n")
	s.powerOff("m3")
	if found := s.filesSealedWith("m3", former); len(found) != 1 || found[0] != "/keys/kek" {
		t.Errorf("with a full disk, the previous key decrypts data in %q, want only /keys/kek", found)
	}
	s.bootLocked("m3")
	if s.unlock("m3", next) {
		t.Error("m3 unlocks with the new key although its disk was full")
	}
	if !s.unlock("m3", former) {
		t.Fatal("m3 does not unlock with the previous key")
	}
	if err := s.Hosts["m3"].EmptyDisk(); err != nil {
		t.Fatal(err)
	}
	s.awaitNewUnlockKey("m1")
	s.Until("m1", votingRow("m3"), "Ready Active")
	s.powerOff("m3")
	if found := s.filesSealedWith("m3", former); len(found) > 0 {
		t.Errorf("the previous key decrypts data in %q, want none", found)
	}
	s.bootLocked("m3")
	if s.unlock("m3", former) || !s.unlock("m3", next) {
		t.Error("m3 must unlock with the new key and not with the previous one")
	}
}

// TestUnlockKeyRotationWithBrokenDisk makes all reads and
// writes fail from some moment of the rotation on, and discards data that was not synced.
// After the repair, one of the two keys must unlock the manager. Once it has received the
// new key, only that one may.
func TestUnlockKeyRotationWithBrokenDisk(t *testing.T) {
	t.Parallel()
	s := newLockedManagers(t, "m1", "m2", "m3")
	for _, after := range []time.Duration{20 * time.Millisecond, 60 * time.Millisecond, 150 * time.Millisecond} {
		former := s.unlockKey("m1")
		s.background("m1", "rotated", "ctl swarm unlock-key --rotate")
		<-time.After(after)
		if err := s.Hosts["m3"].BreakDisk(); err != nil {
			t.Fatal(err)
		}
		s.Until("m1", "cat /tmp/rotated.end", "exit 0")
		s.Must("m1", "rm /tmp/rotated.end")
		s.Until("m1", "ctl explain m3", "m3: the other managers do not reach it\n")
		next := s.unlockKey("m1")
		s.powerOff("m3")
		if err := s.Hosts["m3"].RepairDisk(); err != nil {
			t.Fatal(err)
		}
		early, late := s.filesSealedWith("m3", former), s.filesSealedWith("m3", next)
		t.Logf("disk broken %v after the request: the previous key decrypts data in %q, the new one in %q", after, early, late)
		// kek is written twice, the second time without the data for reading older files.
		// Each time, the manager first writes the new version to beside and then renames
		// it.
		const kek, beside = "/keys/kek", "/keys/kek.new"
		if !slices.ContainsFunc([]struct{ former, next []string }{
			{former: []string{kek}}, {former: []string{kek}, next: []string{beside}}, {next: []string{kek}}, {next: []string{kek, beside}},
		}, func(may struct{ former, next []string }) bool {
			return slices.Equal(early, may.former) && slices.Equal(late, may.next)
		}) {
			t.Error("want one of the keys to decrypt kek, and only the new one to decrypt kek.new, if that exists")
		}
		s.bootLocked("m3")
		if _, err := os.Stat(filepath.Join(s.Hosts["m3"].Dir(), "state", "keys", "kek.new")); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the temporary file kek.new: %v, want it removed", err)
		}
		if s.unlock("m3", former) != (len(early) == 1) || len(early) == 0 && !s.unlock("m3", next) {
			t.Fatal("m3 does not unlock with the key that decrypts kek")
		}
		s.awaitNewUnlockKey("m1")
		s.Until("m1", votingRow("m3"), "Ready Active")
	}
}
