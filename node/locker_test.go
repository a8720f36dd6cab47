package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/sealed"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The commands of an operator who keeps the unlock key in a plain file.
const (
	saveToFile   = "cat >disk/key.new && mv disk/key.new disk/key"
	readFromFile = "cat disk/key"
)

// A lockedHost has a key store and the file with its unlock key in the folder disk of dir. Its commands run in dir.
type lockedHost struct {
	*locker
	t   *testing.T
	dir string
	out bytes.Buffer // the log
}

func newLockedHost(t *testing.T, save, read string) *lockedHost {
	t.Helper()
	h := &lockedHost{t: t, dir: t.TempDir()}
	h.shell("mkdir -p disk/keys cuts")
	h.start(openKeys(t, filepath.Join(h.dir, "disk")), save, read)
	// A store without an identity drops its lock when it is opened.
	n, p := &Node{}, ca.Profile{Cluster: id.New(), Node: id.New(), Role: modelv1.Role_ROLE_MANAGER, Generation: 1, Lifetime: time.Hour}
	root, err := n.firstRoot(t.Context(), p.Cluster, &localv1.InitRequest{}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	me, _, err := n.ownIdentity(t.Context(), p, root, time.Now())
	if err == nil {
		err = h.keys.Save(me)
	}
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// start replaces the locker, as a restart of the daemon does.
func (h *lockedHost) start(keys *keystore.Store, save, read string) {
	cd := "cd " + h.dir + "; "
	h.locker = newLocker(keys, Config{UnlockSaveCommand: cd + save, UnlockCommand: cd + read, UnlockEnv: []string{"PATH=/usr/bin:/bin"}, Log: slog.New(slog.NewTextHandler(&h.out, nil))})
}

func openKeys(t *testing.T, disk string) *keystore.Store {
	t.Helper()
	dir, err := os.OpenRoot(filepath.Join(disk, "keys"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dir.Close() })
	keys, err := keystore.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func (h *lockedHost) shell(line string) string {
	h.t.Helper()
	out, err := exec.CommandContext(h.t.Context(), "/bin/sh", "-c", "cd "+h.dir+"; "+line).CombinedOutput()
	if err != nil {
		h.t.Fatalf("%s: %v: %s", line, err, out)
	}
	return string(out)
}

// rotate gives the host the next unlock key.
func (h *lockedHost) rotate(reseal resealFunc) sealed.Secret {
	h.t.Helper()
	key := sealed.NewUnlockKey()
	if err := h.follow(h.t.Context(), key, h.keys.LatestNumber()+1, reseal); err != nil {
		h.t.Fatal(err)
	}
	return key
}

// wantOnly checks that the host settles with only this key in its file, and reports that.
func (h *lockedHost) wantOnly(key sealed.Secret) {
	h.t.Helper()
	current := h.updateCopy(h.t.Context())
	hasOnlyKey := h.shell(readFromFile) == string(sealed.FormatUnlockKey(key).Reveal())+"\n"
	if r := h.lastResult(); !current || !hasOnlyKey || r.GetFault() != "" || r.GetNumber() != h.keys.LatestNumber() {
		h.t.Errorf("current: %v, the file has only the key: %v, result: %v; want both, and no fault", current, hasOnlyKey, r)
	}
}

// startsFrom reports whether a daemon would open its keys on a disk, and whether it needs the file for that.
func startsFrom(t *testing.T, disk string) (opens, locked bool) {
	t.Helper()
	n := &Node{keys: openKeys(t, disk)}
	if !n.keys.Locked() {
		return true, false
	}
	text, err := os.ReadFile(filepath.Join(disk, "key"))
	return err == nil && n.unlock(sealed.NewSecret(text)) == nil, true
}

func TestTheSavedKeyOpensTheDiskAfterAPowerCutAtEachStep(t *testing.T) {
	t.Parallel()
	const cut = `cp -r disk "cuts/$(ls cuts | wc -l)"`
	h := newLockedHost(t, cut+"; cat >disk/key.new; "+cut+"; mv disk/key.new disk/key; "+cut, cut+"; "+readFromFile)
	halfRelocked := func(_, _ sealed.Secret) error { h.shell(cut); return nil }

	h.wantOnly(h.rotate(halfRelocked)) // autolock is turned on
	h.wantOnly(h.rotate(halfRelocked))
	h.rotate(halfRelocked) // the next rotation comes before the previous key is dropped
	h.wantOnly(h.rotate(halfRelocked))
	if err := h.follow(t.Context(), sealed.Secret{}, h.keys.LatestNumber()+1, halfRelocked); err != nil { // autolock is turned off
		t.Fatal(err)
	}
	if !h.updateCopy(t.Context()) || h.lastResult().GetNumber() != 0 {
		t.Errorf("without autolock: got the result %v, want none", h.lastResult())
	}
	h.wantOnly(h.rotate(halfRelocked))

	cuts, _ := filepath.Glob(h.dir + "/cuts/*")
	lockedCuts := 0
	for _, disk := range cuts {
		opens, locked := startsFrom(t, disk)
		if !opens {
			t.Errorf("the host stays locked after power cut %s of %d", filepath.Base(disk), len(cuts))
		}
		if locked {
			lockedCuts++
		}
	}
	if lockedCuts < 25 {
		t.Errorf("only %d of %d power cuts have met a locked disk", lockedCuts, len(cuts))
	}
}

func TestASaveCommandThatDoesNotSaveIsReportedAndDoesNotPreventTheRotation(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ broken, fault, log string }{
		"fails":                 {"echo no TPM >&2; exit 3", "the save command has failed: exit status 3", "no TPM"},
		"hangs":                 {"sleep 600", "the save command has failed: no answer within 1s", "no answer"},
		"exits with 0":          {"exit 0", "the save command has succeeded, but the unlock command prints another key", "another key"},
		"empties the file":      {": >disk/key; exit 0", "the save command has succeeded, but the unlock command fails", "not an unlock key"},
		"prints the key":        {"tee /dev/stderr; exit 1", "the save command has failed: exit status 1", "exit status 1"},
		"prints without an end": {"yes; exit", "the save command has failed: it prints more than 1048576 bytes", "prints more"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newLockedHost(t, "if [ -e broken ]; then "+tt.broken+"; fi; "+saveToFile, readFromFile)
			h.wantOnly(h.rotate(nil))

			h.shell("touch broken")
			if name == "hangs" {
				h.place.timeout = time.Second
			}
			key := h.rotate(nil)
			if !h.keys.LockedWith(key, 2) {
				t.Error("the keys are not locked with the new key")
			}
			if r := h.lastResult(); r.GetNumber() != 2 || r.GetFault() != tt.fault || len(h.warnings()) != 1 {
				t.Errorf("got the result %v and the warnings %q, want key 2, the fault %q and a warning", r, h.warnings(), tt.fault)
			}
			if h.updateCopy(t.Context()) || h.lastResult().GetFault() != tt.fault {
				t.Errorf("after another attempt: got the result %v, want the same fault", h.lastResult())
			}
			if log := h.out.String(); !strings.Contains(log, tt.log) || strings.Contains(log, string(sealed.FormatUnlockKey(key).Reveal())[20:]) {
				t.Errorf("want %q and no key in the log:\n%s", tt.log, log)
			}

			h.shell("rm broken")
			h.place.timeout = unlockTime
			h.wantOnly(key)
		})
	}
}

func TestAHostWhoseFileHasBothKeysReportsNoFaultAndKeepsTrying(t *testing.T) {
	t.Parallel()
	h := newLockedHost(t, "test ! -e broken && "+saveToFile, readFromFile)
	h.rotate(nil)
	key := h.rotate(nil)
	h.shell("touch broken")
	if current := h.updateCopy(t.Context()); current || h.lastResult().GetFault() != "" {
		t.Errorf("current: %v, result: %v; want another attempt, and no fault", current, h.lastResult())
	}
	h.shell("rm broken")
	h.wantOnly(key)
}

func TestADaemonThatStopsWhileItSavesKeepsItsUnlockKey(t *testing.T) {
	t.Parallel()
	h := newLockedHost(t, "if [ -e started ]; then echo >started; sleep 600; fi; "+saveToFile, readFromFile)
	key := h.rotate(nil)
	h.shell("mkfifo started")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	go func() {
		_, _ = os.ReadFile(h.dir + "/started") // returns when the command runs
		stop()
	}()
	if err := h.follow(ctx, sealed.NewUnlockKey(), 2, nil); !errors.Is(err, context.Canceled) || !h.keys.LockedWith(key, 1) {
		t.Errorf("got %v, locked with the first key: %v; want an interruption before the change", err, h.keys.LockedWith(key, 1))
	}
}

func TestBothKeysStaySavedWhileTheDiskRefusesTheChange(t *testing.T) {
	t.Parallel()
	h := newLockedHost(t, "echo >>runs; "+saveToFile, readFromFile)
	h.rotate(nil)
	h.shell("mv disk/keys/kek kek; mkdir -p disk/keys/kek/obstacle; : >runs")
	next := sealed.NewUnlockKey()
	for range 3 {
		if err := h.follow(t.Context(), next, 2, nil); err == nil {
			t.Fatal("the change has succeeded without its file")
		}
		h.updateCopy(t.Context())
	}
	if keys, runs := strings.Fields(h.shell(readFromFile)), h.shell("cat runs"); len(keys) != 2 || runs != "\n" {
		t.Errorf("the file has %d keys after %d runs of the command, want 2 after 1", len(keys), len(runs))
	}
	h.shell("rm -r disk/keys/kek; mv kek disk/keys")
	if err := h.follow(t.Context(), next, 2, nil); err != nil {
		t.Fatal(err)
	}
	h.wantOnly(next)
}

func TestAStartSavesTheKeyOnlyIfTheUnlockCommandDoesNotPrintIt(t *testing.T) {
	t.Parallel()
	h := newLockedHost(t, saveToFile, readFromFile)
	key := h.rotate(nil)
	other := string(sealed.FormatUnlockKey(sealed.NewUnlockKey()).Reveal())
	for damage, wantRuns := range map[string]int{"true": 0, "rm disk/key": 1, "echo " + other + " >disk/key": 1, "echo " + other + " >>disk/key": 1} {
		h.shell(": >runs; " + damage)
		h.start(h.keys, "echo >>runs; "+saveToFile, readFromFile)
		h.wantOnly(key)
		if runs := len(h.shell("cat runs")); runs != wantRuns {
			t.Errorf("%.20s: the save command ran %d times, want %d", damage, runs, wantRuns)
		}
	}
}

// watch runs keepSaved in a bubble, and returns a function that lets time pass and returns the result.
func (h *lockedHost) watch(t *testing.T) (after func(time.Duration) *modelv1.UnlockKeySave) {
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(func() { stop(); running.Wait() })
	running.Go(func() { h.keepSaved(ctx, func(*modelv1.UnlockKeySave) {}) })
	return func(d time.Duration) *modelv1.UnlockKeySave {
		time.Sleep(d)
		synctest.Wait()
		return h.lastResult()
	}
}

func TestASavedKeyThatGetsLostIsReportedAndNotSealedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newLockedHost(t, saveToFile, readFromFile)
		h.rotate(nil)
		after := h.watch(t)
		wantFault := func(when string, d time.Duration, want bool) {
			t.Helper()
			if r := after(d); (r.GetFault() != "") != want || r.GetNumber() != h.keys.LatestNumber() {
				t.Fatalf("%s: got %v, want a fault: %v", when, r, want)
			}
		}
		wantFault("at first", 0, false)
		h.shell("mv disk/key away")
		wantFault("without the file", checkInterval+time.Minute, true)
		h.shell("test ! -e disk/key; mv away disk/key")
		wantFault("with the file", unlockBackoff.Max, false)
		h.shell("rm disk/key")
		wantFault("without the file again", checkInterval+time.Minute, true)
		h.rotate(nil)
		wantFault("after a rotation", 0, false)
	})
}

func TestWithoutASaveCommandOnlyAnotherKeyIsAFault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newLockedHost(t, saveToFile, readFromFile)
		h.place.saveCommand, h.result = "", nil
		store := func(key sealed.Secret) {
			h.shell("echo " + string(sealed.FormatUnlockKey(key).Reveal()) + " >disk/key")
		}
		first := h.rotate(nil)
		after := h.watch(t)
		if r := after(0); r != nil {
			t.Errorf("with a command that fails: got %v, want no result", r)
		}
		store(first)
		second := h.rotate(nil)
		r := after(0)
		node := &modelv1.Node{Description: &modelv1.NodeDescription{UnlockKeySave: r}}
		if _, awaited := nodefault.UnsavedUnlockKey(node, 2); !strings.Contains(r.GetFault(), "no --unlock-save-command") || awaited {
			t.Errorf("with the previous key: got %v, and a rotation fails: %v; want only a fault", r, awaited)
		}
		store(second)
		if r := after(unlockBackoff.Max); r != nil {
			t.Errorf("with the current key: got %v, want no result", r)
		}
	})
}

func TestAnOlderUnlockKeyIsNeitherUsedNorSaved(t *testing.T) {
	t.Parallel()
	h := newLockedHost(t, saveToFile, readFromFile)
	first := h.rotate(nil)
	second := h.rotate(nil)
	h.wantOnly(second)
	before := h.shell(readFromFile)
	err := h.follow(t.Context(), first, 1, nil)
	if got := fmt.Sprint(err, h.keys.LockedWith(second, 2), h.shell(readFromFile) == before); got != "<nil> true true" {
		t.Errorf("error, locked with the second key, same file: got %s, want <nil> true true", got)
	}
}
