package datakey

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/keys"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

const (
	// retryInterval is the pause after an error.
	retryInterval = 500 * time.Millisecond
	// roundTimeout limits one round.
	roundTimeout = 30 * time.Second
)

// A KeyStore stores this manager's own keys.
type KeyStore interface {
	// Relock encrypts the keys with an unlock key, or stores them unencrypted if it is
	// zero. It does nothing if that is already so.
	Relock(unlock sealed.Secret, number uint64) error
	// SaveRing stores the data keys durably.
	SaveRing(ring *logv1.Keyring) error
}

// Config configures a Rotator. Every field is required.
type Config struct {
	// Self is the id of this node.
	Self id.ID
	DB   *store.DB
	// Ring is the keyring that package consensus uses.
	Ring     *sealed.Keyring
	KeyStore KeyStore
	// Renew rewrites all data on this disk that is encrypted with a key older than the
	// given one.
	Renew func(ctx context.Context, key uint32) error
	// Fetch requests the keyrings of the other managers, one after the other, until take
	// returns nil.
	Fetch func(ctx context.Context, take func(*raftv1.RingResponse) error) error
	// Report sends to the leader which keys this manager has stored.
	Report func(ctx context.Context, kept *raftv1.KeptRequest) error
	// Reachable reports whether this manager receives messages from a member.
	Reachable func(raftID uint64) bool
	Log       *slog.Logger
}

// A Rotator keeps the keys of one manager up to date.
type Rotator struct {
	cfg Config
	// saving is held while the keyring is changed and stored, so that the file never has
	// fewer keys than are in use.
	saving sync.Mutex
	// generated signals a newly generated key; capacity 1.
	generated chan struct{}
}

// New returns a Rotator.
func New(cfg Config) *Rotator { return &Rotator{cfg: cfg, generated: make(chan struct{}, 1)} }

// Run updates this manager's keys until ctx ends.
func (rot *Rotator) Run(ctx context.Context) error {
	w := rot.cfg.DB.Store().Watch(store.Key{Kind: store.KindCluster}, store.Key{Kind: store.KindMember})
	defer w.Close()
	lastErr := ""
	for {
		w.Take()
		var again <-chan time.Time
		if err := rot.update(ctx); err != nil && ctx.Err() == nil {
			again = time.After(retryInterval)
			if lastErr != err.Error() && !errdefs.IsUnavailable(err) {
				rot.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "updating this manager's keys failed, retrying", slog.Any("err", err))
				lastErr = err.Error()
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-w.C():
		case <-rot.generated:
		case <-again:
		}
	}
}

// update brings this manager's keys in line with the record. The order matters: first the
// unlock key, then the data keys, then the data that they encrypt.
func (rot *Rotator) update(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, roundTimeout)
	defer stop()
	snap := rot.cfg.DB.Snapshot()
	c := snap.Cluster()
	if c == nil || snap.MemberByNode(rot.cfg.Self) == nil {
		return nil // a learner that has not yet applied its own record
	}
	if err := rot.cfg.KeyStore.Relock(sealed.NewSecret(c.GetUnlockKey()), c.GetUnlockNumber()); err != nil {
		return err
	}
	if err := rot.fetchListed(ctx, c); err != nil {
		return err
	}
	clean, err := rot.dropOldKeys(ctx, c)
	if err != nil {
		return err
	}
	return rot.report(ctx, c, clean)
}

// fetchListed fetches the keys that the record names and this manager lacks. An offered key
// may be lost if the leader that generated it has failed.
func (rot *Rotator) fetchListed(ctx context.Context, c *modelv1.Cluster) error {
	for _, key := range []uint32{store.ActiveKey(c), c.GetDataKey().GetOffered()} {
		if _, held := rot.cfg.Ring.Key(key); key == 0 || held {
			continue
		}
		if key == c.GetDataKey().GetOffered() && string(c.GetDataKey().GetDrawer()) == string(rot.cfg.Self.Bytes()) {
			continue // no other manager has it
		}
		if err := rot.fetch(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

// fetch requests the keyrings of the other managers until one contains key, and stores
// that keyring.
func (rot *Rotator) fetch(ctx context.Context, key uint32) error {
	return rot.cfg.Fetch(ctx, func(resp *raftv1.RingResponse) error {
		if !slices.ContainsFunc(resp.GetKeyring().GetKeys(), func(r *logv1.KeyringEntry) bool { return r.GetId() == key }) {
			return rpc.Errorf(errdefs.ErrUnavailable, "the manager does not have data key %d", key)
		}
		return rot.storeKeys(resp)
	})
}

// FetchMissing fetches the other managers' keys, because an entry or a snapshot needs an
// unknown one. An error is only logged; see consensus.Config.MissingKey.
func (rot *Rotator) FetchMissing(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, roundTimeout)
	defer stop()
	if err := rot.cfg.Fetch(ctx, rot.storeKeys); err != nil && ctx.Err() == nil {
		rot.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "fetching data keys from the other managers failed", slog.Any("err", err))
	}
	return nil
}

// storeKeys stores the keys of another manager. It first applies the unlock key of that
// manager, because this one may not have applied the entry that set it.
func (rot *Rotator) storeKeys(resp *raftv1.RingResponse) error {
	if err := rot.cfg.KeyStore.Relock(sealed.NewSecret(resp.GetUnlockKey()), resp.GetUnlockNumber()); err != nil {
		return err
	}
	rot.saving.Lock()
	defer rot.saving.Unlock()
	for _, r := range resp.GetKeyring().GetKeys() {
		if err := rot.cfg.Ring.Add(r.GetId(), sealed.NewSecret(r.GetKey())); err != nil {
			return err
		}
	}
	return rot.save()
}

// save stores the keyring. It returns an error if the active key is missing: the keyring
// stored before is enough to fetch the rest. The caller holds saving.
func (rot *Rotator) save() error {
	ring := rot.cfg.Ring.Proto()
	if _, held := rot.cfg.Ring.Key(ring.GetActive()); !held {
		return rpc.Errorf(errdefs.ErrUnavailable, "active data key %d is missing", ring.GetActive())
	}
	return rot.cfg.KeyStore.SaveRing(ring)
}

// dropOldKeys deletes the data keys that are out of use, after it has rewritten the data that
// they encrypt. It returns the oldest remaining key.
func (rot *Rotator) dropOldKeys(ctx context.Context, c *modelv1.Cluster) (oldest uint32, err error) {
	active := store.ActiveKey(c)
	oldest = active
	for _, r := range rot.cfg.Ring.Proto().GetKeys() {
		oldest = min(oldest, r.GetId())
	}
	if oldest == active || !c.GetDataKey().GetSettled() {
		return oldest, nil
	}
	if err := rot.cfg.Renew(ctx, active); err != nil {
		return oldest, fmt.Errorf("rewrite data encrypted with older data keys: %w", err)
	}
	rot.saving.Lock()
	defer rot.saving.Unlock()
	rot.cfg.Ring.Drop(func(key uint32) bool { return key >= active })
	if err := rot.save(); err != nil {
		return oldest, err
	}
	rot.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "rewrote the data on this disk and deleted the previous data keys", slog.Uint64("key", uint64(active)))
	return active, nil
}

// report sends this manager's stored keys to the leader, unless the record already has
// them.
func (rot *Rotator) report(ctx context.Context, c *modelv1.Cluster, clean uint32) error {
	now := &raftv1.KeptRequest{Kept: rot.cfg.Ring.Newest(), Clean: clean, Locked: c.GetUnlockNumber()}
	for _, h := range c.GetKeyHolders() {
		if string(h.GetNode()) == string(rot.cfg.Self.Bytes()) && h.GetKept() == now.GetKept() && h.GetClean() == now.GetClean() && h.GetLocked() == now.GetLocked() {
			return nil
		}
	}
	return rot.cfg.Report(ctx, now)
}

// RecordStored records which keys a manager has stored. It runs on the leader.
func (rot *Rotator) RecordStored(ctx context.Context, node id.ID, kept *raftv1.KeptRequest) error {
	return rot.updateHolder(ctx, node, func(h *modelv1.KeyHolder) {
		h.Kept, h.Clean, h.Locked = kept.GetKept(), kept.GetClean(), kept.GetLocked()
	})
}

// RecordRecipient records that a node will receive the data keys, before they are sent. It runs on
// the leader.
func (rot *Rotator) RecordRecipient(ctx context.Context, node id.ID) error {
	return rot.updateHolder(ctx, node, func(*modelv1.KeyHolder) {})
}

func (rot *Rotator) updateHolder(ctx context.Context, node id.ID, change func(*modelv1.KeyHolder)) error {
	_, err := rot.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		editHolder(c, node.Bytes(), change)
		if proto.Equal(c, tx.Cluster()) {
			return nil
		}
		return tx.PutCluster(c)
	})
	if err != nil {
		return fmt.Errorf("record the keys of node %s: %w", node, err)
	}
	return nil
}

// Step runs the next step of a rotation, if there is one. The leader calls it repeatedly.
func (rot *Rotator) Step(ctx context.Context) error {
	snap := rot.cfg.DB.Snapshot()
	if number := plan(rot.input(snap)).generate; number > 0 {
		return rot.generate(snap.Cluster(), number)
	}
	return keys.RunStep(ctx, rot.cfg.DB, rot.cfg.Log, func(tx *store.Tx) keys.Step {
		next := plan(rot.input(tx.Snapshot))
		return keys.Step{Change: keys.EditCluster(next.change), Description: next.description, Level: next.level}
	})
}

// generate generates a data key and stores it, encrypted with the current unlock key, before
// any other manager can receive it.
func (rot *Rotator) generate(c *modelv1.Cluster, number uint32) error {
	if err := rot.cfg.KeyStore.Relock(sealed.NewSecret(c.GetUnlockKey()), c.GetUnlockNumber()); err != nil {
		return err
	}
	rot.saving.Lock()
	defer rot.saving.Unlock()
	key := make([]byte, sealed.KeyBytes)
	_, _ = rand.Read(key) // never fails: the runtime ends the process if there is no randomness
	ring := rot.cfg.Ring.Proto()
	ring.Keys = append(ring.GetKeys(), &logv1.KeyringEntry{Id: number, Key: key})
	if err := rot.cfg.KeyStore.SaveRing(ring); err != nil {
		return err
	}
	// The key becomes available to others only after it is stored. Otherwise the leader
	// could lose a key that others have, and generate another one with the same number.
	if err := rot.cfg.Ring.Add(number, sealed.NewSecret(key)); err != nil {
		return err
	}
	select {
	case rot.generated <- struct{}{}: // Run then reports that the key is stored here
	default:
	}
	return nil
}

// input returns the input of plan.
func (rot *Rotator) input(snap *store.Snapshot) planInput {
	w := planInput{
		cluster: snap.Cluster(), newest: rot.cfg.Ring.Newest(), self: string(rot.cfg.Self.Bytes()),
		hasKey: func(key uint32) bool { _, ok := rot.cfg.Ring.Key(key); return ok },
		isManager: func(node string) bool {
			n, err := id.FromBytes([]byte(node))
			return err == nil && snap.Node(n).GetSpec().GetRole() == modelv1.Role_ROLE_MANAGER
		},
	}
	for m := range snap.Members() {
		if store.IsWitness(m) {
			continue // it gets no data key, and its copy of the log does not replace a manager that has the key
		}
		w.managers = append(w.managers, manager{
			node: string(m.GetNode()), voter: m.GetVoter(),
			reachable: string(m.GetNode()) == string(rot.cfg.Self.Bytes()) || rot.cfg.Reachable(m.GetRaftId()),
		})
	}
	return w
}
