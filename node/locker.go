package node

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A locker changes the unlock key of this node's key store. With a save command, it also keeps the operator's copy of the key
// current, so that the unlock command opens the store after a power cut at any time:
//
//  1. relock saves the present and the next key.
//  2. relock changes the store to the next key.
//  3. keepSaved saves only the next key.
//
// A failure of step 1 does not prevent step 2, because the present key may be stolen. The node reports the failure, and keepSaved
// tries again. Between changes, and on a daemon without a save command, the locker only checks the copy.
type locker struct {
	keys *keystore.Store
	// place is nil without an unlock command.
	place *unlockKeyPlace
	log   *slog.Logger
	// changed tells keepSaved that the store or the copy has changed; capacity 1.
	changed chan struct{}

	// turn has an element while a goroutine changes the store or the copy. That goroutine owns next and saved.
	turn chan struct{}
	// next is the key of a change that has not succeeded. After an error of the disk, either key can open the store.
	next sealed.Secret
	// saved is the last look at the copy.
	saved savedKeys

	mu     sync.Mutex // guards result
	result *modelv1.UnlockKeySave
}

// checkInterval is the time after which a daemon with a save command checks again that the unlock command prints the key.
const checkInterval = time.Hour

// A resealFunc encrypts other data than that of the key store again, see [keystore.Store.Relock].
type resealFunc = func(former, kek sealed.Secret) error

func newLocker(keys *keystore.Store, cfg Config) *locker {
	l := &locker{keys: keys, log: cfg.Log, changed: make(chan struct{}, 1), turn: make(chan struct{}, 1)}
	if cfg.UnlockCommand != "" {
		l.place = &unlockKeyPlace{saveCommand: cfg.UnlockSaveCommand, readCommand: cfg.UnlockCommand, env: cfg.UnlockEnv, timeout: unlockTime, log: cfg.Log}
	}
	if l.saves() {
		l.result = &modelv1.UnlockKeySave{}
	}
	return l
}

func (l *locker) saves() bool { return l.place != nil && l.place.saveCommand != "" }

// relock replaces the node's KEK and encrypts the new one with the unlock key. A zero key stores the KEK unencrypted. If ctx ends
// before the key is saved, the store keeps its present key.
func (l *locker) relock(ctx context.Context, unlock sealed.Secret, number uint64, reseal resealFunc) error {
	return l.relockUnless(ctx, func() bool { return l.keys.LockedWith(unlock, number) }, unlock, number, reseal)
}

// follow is relock for a key that a manager has named. It ignores a number older than the newest one that this node has seen,
// because a manager that has just started may still have an old state.
func (l *locker) follow(ctx context.Context, unlock sealed.Secret, number uint64, reseal resealFunc) error {
	needless := func() bool { return number < l.keys.LatestNumber() || l.keys.LockedWith(unlock, number) }
	return l.relockUnless(ctx, needless, unlock, number, reseal)
}

func (l *locker) relockUnless(ctx context.Context, needless func() bool, unlock sealed.Secret, number uint64, reseal resealFunc) error {
	if needless() { // the usual case must not wait for a command that hangs
		return nil
	}
	return l.inTurn(ctx, func() error {
		if needless() {
			return nil
		}
		// A caller that retries after an error of the disk must not run the command each time.
		if !l.saves() {
			l.saved = savedKeys{} // a rotation job can have changed the copy
		} else if !unlock.IsZero() && !unlock.Equal(l.next) {
			l.saved = l.place.save(ctx, distinctKeys(l.keys.UnlockKey(), unlock))
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
		l.next = unlock
		defer wait.Notify(l.changed)
		defer l.updateResult()
		if err := l.keys.Relock(unlock, number, reseal); err != nil {
			return err
		}
		l.next = sealed.Secret{}
		l.log.LogAttrs(ctx, slog.LevelInfo, "the node's keys are encrypted with a new key", slog.Uint64("unlock_key", number))
		return nil
	})
}

// inTurn runs do when no other goroutine changes the store or the copy.
func (l *locker) inTurn(ctx context.Context, do func() error) error {
	select {
	case l.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-l.turn }()
	return do()
}

// keepSaved saves the unlock key after a start and after each change of the store, and checks the copy in between, until ctx ends.
// It passes each result to report. Without an unlock command, keepSaved returns at once.
func (l *locker) keepSaved(ctx context.Context, report func(*modelv1.UnlockKeySave)) {
	if l.place == nil {
		return
	}
	mustSave := l.saves()
	for rest := unlockBackoff.First; ctx.Err() == nil; {
		report(l.lastResult()) // before a command that can hang
		look := l.checkCopy
		if mustSave {
			look = l.updateCopy
		}
		var again <-chan time.Time
		if look(ctx) {
			mustSave, rest = false, unlockBackoff.First
			if l.saves() && !l.keys.UnlockKey().IsZero() {
				again = time.After(checkInterval)
			}
		} else {
			again, rest = time.After(rest), unlockBackoff.Next(rest)
		}
		report(l.lastResult())
		select {
		case <-ctx.Done():
		case <-again:
		case <-l.changed:
			mustSave, rest = l.saves(), unlockBackoff.First
		}
	}
}

// checkCopy runs the unlock command, and reports whether the node has no fault afterwards. It does not repair the copy: that would
// seal the key for any state of a TPM, without a person who has entered the key.
func (l *locker) checkCopy(ctx context.Context) bool {
	_ = l.inTurn(ctx, func() error { // it fails only if ctx ends
		if l.keys.UnlockKey().IsZero() {
			return nil
		}
		switch found := l.place.read(ctx); {
		case !found.known:
		case l.saves():
			l.saved = found
			l.saved.fault = `the unlock command no longer prints the key; "ctl swarm unlock-key --rotate" saves a new one`
		case len(found.keys) > 0: // a failure proves nothing here, because such a command may work only during a boot
			l.saved = found
			l.saved.fault = "the unlock command prints another key, and the daemon has no --unlock-save-command"
		}
		l.updateResult()
		return nil
	})
	return l.lastResult().GetFault() == ""
}

// updateCopy reports whether the copy has exactly the keys that the store needs, and saves them if not.
func (l *locker) updateCopy(ctx context.Context) (current bool) {
	_ = l.inTurn(ctx, func() error { // it fails only if ctx ends, and current is then false
		needed := distinctKeys(l.keys.UnlockKey(), l.next)
		if len(needed) > 0 && !l.saved.known {
			l.saved = l.place.read(ctx) // most starts need no write
		}
		if len(needed) > 0 && !l.saved.are(needed) {
			l.saved = l.place.save(ctx, needed)
		}
		if ctx.Err() == nil {
			current = len(needed) == 0 || l.saved.are(needed)
			l.updateResult()
		}
		return nil
	})
	return current
}

// updateResult compares the copy with the store. The caller has the turn.
func (l *locker) updateResult() {
	result := &modelv1.UnlockKeySave{}
	if key := l.keys.UnlockKey(); !key.IsZero() && l.saved.known {
		if l.saves() { // commands wait only for a result with a number
			result.Number = l.keys.LatestNumber()
		}
		if !slices.ContainsFunc(l.saved.keys, key.Equal) {
			result.Fault = l.saved.fault
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.result = result; !l.saves() && result.GetFault() == "" {
		l.result = nil
	}
}

func (l *locker) lastResult() *modelv1.UnlockKeySave {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.result
}

// warnings returns a warning if this node would stay locked after a restart although it has a save command.
func (l *locker) warnings() []string {
	fault := l.lastResult().GetFault()
	if fault == "" || !l.saves() {
		return nil
	}
	return []string{"this manager stays locked after a restart, because it has not saved the unlock key: " + fault + "; its daemon keeps trying, and logs the cause"}
}

// distinctKeys returns the keys that are not zero, each one once.
func distinctKeys(keys ...sealed.Secret) []sealed.Secret {
	return slices.CompactFunc(slices.DeleteFunc(keys, sealed.Secret.IsZero), sealed.Secret.Equal)
}
