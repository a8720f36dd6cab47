package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// errLocked returns the error for an action that needs the keys of a locked manager.
func errLocked() error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s: its keys are encrypted until it gets the unlock key", phrase.Locked),
		`unlock it with "ctl swarm unlock"; show the key on an unlocked manager with "ctl swarm unlock-key"`)
}

// whyNoMember returns the error for an action that needs a running membership. A locked manager has none, but is part of a swarm.
func (n *Node) whyNoMember() error {
	if n.keys.Locked() {
		return errLocked()
	}
	return errInactive()
}

// unavailableReason returns why this node serves no manager calls, or nil. It is the Shut function of
// the server.
func (n *Node) unavailableReason() error {
	if n.keys.Locked() {
		return errLocked()
	}
	if j := n.currentWait(); j.on != nil {
		return errPending(j)
	}
	if n.needsFIPS() {
		return errNeedsFIPS()
	}
	if _, mem, _ := n.get(); mem != nil {
		if proof := mem.currentSuspicion().proof(); proof != "" {
			return rpc.Errorf(errdefs.ErrFailedPrecondition, "%s", proof)
		}
	}
	return nil
}

// firstPhase returns the node's state before its membership runs. The daemon serves "ctl
// info" earlier, and must not show a member as inactive.
func (n *Node) firstPhase() localv1.State {
	switch _, _, err := n.keys.IDs(); {
	case n.keys.Locked():
		return localv1.State_STATE_LOCKED
	case err == nil:
		return localv1.State_STATE_PENDING
	}
	if _, err := n.keys.LoadRequest(); err == nil {
		return localv1.State_STATE_PENDING
	}
	return localv1.State_STATE_INACTIVE
}

// waitForUnlock waits for the unlock key from an operator or from the unlock command. Running
// containers continue without an agent.
func (n *Node) waitForUnlock(ctx context.Context) {
	number, since := n.keys.Number()
	n.set(localv1.State_STATE_LOCKED, nil, nil)
	n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, `this manager is locked and waits for "ctl swarm unlock"`,
		slog.Uint64("key", number), slog.Time("since", since))
	ctx, stop := context.WithCancel(ctx)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer stop()
	told := make(chan sealed.Secret)
	if n.cfg.UnlockCommand != "" {
		asking.Go(func() { n.retryUnlockCommand(ctx, told) })
	}
	for n.keys.Locked() {
		select {
		case <-ctx.Done():
			return
		case key := <-told:
			err := n.unlock(key)
			n.auditUnlockCommand(err)
			if err != nil {
				n.cfg.Log.LogAttrs(ctx, slog.LevelError, "the key that the unlock command printed does not unlock this manager", slog.Any("err", err))
			}
		case c := <-n.commands:
			c.done <- n.execute(ctx, c)
		}
	}
}

// auditUnlockCommand records the result of the unlock command in the audit trail, because the
// command makes no call. The entry is written once this manager runs.
func (n *Node) auditUnlockCommand(err error) {
	_, node, _ := n.keys.IDs() // a locked manager has an identity
	c := rpc.Caller{Kind: rpc.Node, Node: node, Method: "/skep.local.v1.Local/UnlockByCommand"}
	if err != nil {
		n.server.Record(c, codes.PermissionDenied.String(), err.Error())
		return
	}
	n.server.Record(c, "", "")
}

// unlock decrypts the node's keys with the first of the unlock keys in text that fits.
func (n *Node) unlock(text sealed.Secret) error {
	keys, err := sealed.ParseUnlockKeys(text)
	if err != nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err), `show the key on an unlocked manager with "ctl swarm unlock-key"`)
	}
	for _, key := range keys {
		if err = n.keys.Unlock(key); !errors.Is(err, keystore.ErrWrongUnlockKey) {
			break
		}
	}
	if number, since := n.keys.Number(); errors.Is(err, keystore.ErrWrongUnlockKey) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "invalid unlock key: this manager is locked with the swarm's unlock key number %d, since %s",
			number, since.Local().Format("2006-01-02 15:04:05")),
			`try the key that "ctl swarm unlock-key" shows on an unlocked manager; if the key was rotated while this manager was down, use the previous key; `+
				"if no key fits and other managers work, leave with --force and join again")
	}
	return err
}

// Unlock unlocks a locked manager.
func (l *local) Unlock(ctx context.Context, req *localv1.UnlockRequest) (*localv1.UnlockResponse, error) {
	if err := requireLocal(ctx); err != nil {
		return nil, err
	}
	key := sealed.NewSecret([]byte(req.GetUnlockKey()))
	c := command{
		before: func(context.Context, *member) error { return l.node.requireLocked() },
		do:     func(context.Context) error { return l.node.unlock(key) },
		locked: true,
	}
	if err := l.node.submit(ctx, c); err != nil {
		return nil, err
	}
	life, err := l.node.awaitMember(ctx)
	if err != nil {
		return nil, err
	}
	return &localv1.UnlockResponse{Node: life.identity.Node.Bytes()}, nil
}

// requireLocked returns an error if this node is not locked.
func (n *Node) requireLocked() error {
	if n.keys.Locked() {
		return nil
	}
	if _, _, err := n.keys.IDs(); err != nil {
		return errInactive()
	}
	return rpc.Errorf(errdefs.ErrFailedPrecondition, "%s", phrase.NotLocked)
}

// describeLock adds the state of the lock to the response of "ctl info".
func (n *Node) describeLock(out *localv1.InfoResponse) {
	number, since := n.keys.Number()
	if number == 0 {
		return
	}
	out.LockNumber, out.LockSince = number, since.UnixNano()
	if !n.keys.Locked() {
		return
	}
	out.Role = modelv1.Role_ROLE_MANAGER // only managers are locked
	if cluster, node, err := n.keys.IDs(); err == nil {
		out.Cluster, out.Node = cluster.Bytes(), node.Bytes()
	}
}

// finishRelock encrypts the journal with the node's current KEK, if a change of the KEK was
// interrupted before that.
func (n *Node) finishRelock(who ca.Identity) error {
	former := n.keys.PreviousKEK()
	if former.IsZero() {
		return nil
	}
	err := agent.ResealJournal(filepath.Join(n.cfg.StateDir, agentDir), former, n.keys.KEK(), who.Cluster, who.Node)
	if err != nil {
		return err
	}
	return n.keys.DropPreviousKEK()
}

// firstUnlockKey returns the first unlock key of a new cluster, or zero values if autolock is
// off.
func firstUnlockKey(spec *modelv1.ClusterSpec) (key sealed.Secret, number uint64) {
	if !spec.GetAutolock() {
		return sealed.Secret{}, 0
	}
	return sealed.NewUnlockKey(), 1
}

// followUnlockKey encrypts this node's keys with an unlock key of the swarm, see [locker.follow].
func (mem *member) followUnlockKey(ctx context.Context, unlock sealed.Secret, number uint64) error {
	if err := mem.node.locker.follow(ctx, unlock, number, mem.agent.Reseal); err != nil {
		return fmt.Errorf("lock the keys of node %s: %w", mem.name(), err)
	}
	return nil
}

// A vault gives the manager access to the keys of its node.
type vault struct {
	*keystore.Store
	follow func(unlock sealed.Secret, number uint64) error
}

// vault returns the vault of a manager that runs until ctx ends. The time limits of the manager's own steps do not apply to the
// save command, which has its own.
func (mem *member) vault(ctx context.Context) vault {
	return vault{mem.node.keys, func(unlock sealed.Secret, number uint64) error { return mem.followUnlockKey(ctx, unlock, number) }}
}

// Relock encrypts the keys of the node with an unlock key.
func (v vault) Relock(unlock sealed.Secret, number uint64) error { return v.follow(unlock, number) }

// unlockKey returns the cluster's unlock key in its text form; empty if autolock is off.
func (mem *member) unlockKey() string {
	m := mem.snapshot().manager
	if m == nil {
		return ""
	}
	key, _ := m.UnlockKey()
	if key.IsZero() {
		return ""
	}
	return string(sealed.FormatUnlockKey(key).Reveal())
}

// fetchRing gets the keyring from another manager. A member needs it if the data key was
// replaced while the member was down. The manager must be opened again afterwards.
func (mem *member) fetchRing(ctx context.Context) error {
	var resp *raftv1.RingResponse
	err := mem.anyManager(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		resp, err = raftv1.NewMembersClient(conn).Ring(ctx, &raftv1.RingRequest{})
		return err
	})
	if err != nil {
		return fmt.Errorf("get the data keys: %w", err)
	}
	if err := mem.followUnlockKey(ctx, sealed.NewSecret(resp.GetUnlockKey()), resp.GetUnlockNumber()); err != nil {
		return err
	}
	ring, err := mem.node.loadRing()
	if err != nil {
		return err
	}
	for _, k := range resp.GetKeyring().GetKeys() {
		if err := ring.Add(k.GetId(), sealed.NewSecret(k.GetKey())); err != nil {
			return fmt.Errorf("get the data keys: %w", err)
		}
	}
	return mem.node.keys.SaveRing(ring.Proto())
}
