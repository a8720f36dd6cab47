package compromise

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/keys"
	"github.com/skep-project/skep/manager/keys/servicekeys"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxRevocations limits the tokens that one entry revokes, because each revocation lists
// the nodes that joined with the token.
const maxRevocations = 10

// maxStragglers limits the users that the result of a recovery lists.
const maxStragglers = 1000

// Config configures a Responder. Every field is required.
type Config struct {
	DB *store.DB
	// Revoke ends a join token for the given reason.
	Revoke func(tx *store.Tx, token id.ID, reason string) error
	// Rotate creates the root that msg asks for. It returns a function that writes the
	// rotation into c, a copy that the caller owns. at is log time.
	Rotate func(ctx context.Context, c *modelv1.Cluster, msg *controlv1.RotateRootRequest) (begin func(c *modelv1.Cluster, by string, at int64) error, err error)
	Log    *slog.Logger
}

// A Responder runs the steps that replace compromised keys.
type Responder struct{ cfg Config }

// New returns a Responder.
func New(cfg Config) *Responder { return &Responder{cfg} }

// Step runs the next step, if there is one. The leader calls it repeatedly. Step creates
// new keys and tokens before the transaction, which may run several times.
func (r *Responder) Step(ctx context.Context) error {
	snap := r.cfg.DB.Snapshot()
	planned, next := plan(snap), keys.Step{Level: slog.LevelWarn}
	switch planned {
	case wait:
		return nil
	case endTokens:
		next.Description, next.Change = "join tokens revoked", r.endTokens
	case endLogins:
		next.Description, next.Change = "logins ended", deleteLogins
	case removeMembers:
		next.Description, next.Change = "compromised managers removed, replacing the data key", removeNodes
	case replace:
		change, err := r.replace(ctx, snap.Cluster())
		if err != nil {
			return err
		}
		next.Description, next.Change = "unlock key replaced, root rotation started", change
		if rootKeyExternal(snap.Cluster().GetRoot()) {
			next.Description = "unlock key replaced, root kept because an external CA has its key"
		}
	case end:
		worker, manager := ca.NewTokenSecret(), ca.NewTokenSecret()
		next.Description = "all keys and tokens of the compromised managers replaced"
		if c := snap.Cluster(); len(ExposedCAs(c)) > 0 || !recordsExposure(c) && len(c.GetRoot().GetExternal()) > 0 {
			next.Description = "the swarm's own keys and tokens replaced, but the compromised managers can still use the external CA: change its authentication key"
		}
		next.Change = func(tx *store.Tx) error { return finish(tx, worker, manager) }
	}
	return keys.RunStep(ctx, r.cfg.DB, r.cfg.Log, func(tx *store.Tx) keys.Step {
		if plan(tx.Snapshot) != planned {
			return keys.Step{} // the state has changed and needs another step
		}
		return next
	})
}

func (r *Responder) endTokens(tx *store.Tx) error {
	reason := "node " + Names(tx.Cluster().GetCondemnation().GetNodes()) + " may be compromised"
	for _, t := range validTokens(tx.Snapshot, maxRevocations) {
		if err := r.cfg.Revoke(tx, t, reason); err != nil {
			return err
		}
	}
	return nil
}

// deleteLogins ends logins, because the compromised managers may have created them or seen their tokens.
func deleteLogins(tx *store.Tx) error {
	_, err := tx.EndLogins(func(*modelv1.User) bool { return true })
	return err
}

// removeNodes deletes the nodes that are to be removed. It marks all data keys for
// replacement, unless that happened after the last time a compromised manager could
// receive one.
func removeNodes(tx *store.Tx) error {
	c := proto.CloneOf(tx.Cluster())
	condemnation := c.GetCondemnation()
	for _, n := range condemnation.GetNodes() {
		if node := tx.Node(id.Of(n.GetNode())); node != nil && n.GetExposure() != nil { // it can have got tasks since the request
			n.Exposure = WorkerExposure(tx.Snapshot, node)
		}
		if n.GetRemove() {
			if err := tx.Delete(store.KindNode, n.GetNode()); err != nil {
				return err
			}
		}
	}
	if hasKeyHolder(c) || c.GetDataKey().GetStale() < condemnation.GetDataKey() {
		var rest []*modelv1.KeyHolder
		for _, h := range c.GetKeyHolders() {
			if FindNode(condemnation, h.GetNode()) == nil {
				rest = append(rest, h)
			}
		}
		c.KeyHolders = rest
		store.MarkKeysStale(c, "node "+Names(condemnation.GetNodes())+" may be compromised")
	}
	noteKnownAccess(c)
	condemnation.Step, condemnation.StepAt = stepDataKey, tx.Base().Now().UnixNano()
	return tx.PutCluster(c)
}

// replace creates an unlock key, the next root and the next CA of the services. It returns the change that writes all in
// one entry, which the compromised managers cannot decrypt.
func (r *Responder) replace(ctx context.Context, seen *modelv1.Cluster) (change func(*store.Tx) error, err error) {
	condemnation := seen.GetCondemnation()
	msg := &controlv1.RotateRootRequest{RequestId: id.New().Bytes(), Deadline: condemnation.GetDeadline(), OnStraggler: condemnation.GetOnStraggler(), Replace: seen.GetRoot().GetRotation() != nil}
	begin, err := r.rotate(ctx, seen, msg)
	if err != nil {
		return nil, fmt.Errorf("rotate the root: %w", err)
	}
	unlock := sealed.NewUnlockKey()
	forServices, err := serviceca.NewKeys(time.Now()) // the first identity can come before the change
	if err != nil {
		return nil, err
	}
	return func(tx *store.Tx) error {
		if c := tx.Cluster(); c.GetServiceCa() != nil && c.GetCondemnation().GetStep() == stepDataKey {
			if err := servicekeys.Rotate(tx, forServices, true); err != nil {
				return err
			}
		}
		c, at := proto.CloneOf(tx.Cluster()), tx.Base().Now().UnixNano()
		x := c.GetCondemnation()
		if x.GetStep() == stepDataKey {
			noteKnownAccess(c)
			if x.Roots = nil; !rootKeyExternal(c.GetRoot()) {
				x.Roots = rootDigests(c.GetRoot())
			}
			if x.Relocked = len(c.GetUnlockKey()) > 0; x.GetRelocked() {
				c.UnlockKey, c.UnlockNumber = unlock.Reveal(), c.GetUnlockNumber()+1
			}
		}
		x.Step, x.StepAt = stepRoot, at
		if begin != nil {
			x.Rotation = msg.GetRequestId()
			if err := begin(c, x.GetBy(), at); err != nil {
				return err
			}
		} else if running := c.GetRoot().GetRotation(); len(running.GetFrom().GetKey()) > 0 {
			// The swarm is moving to an external CA, and still trusts a root whose key the compromised managers have.
			x.Rotation = running.GetId()
			running.Deadline, running.OnStraggler, running.KeepsUsers, running.WaitsForLogins = at+x.GetDeadline(), x.GetOnStraggler(), false, false
		}
		return tx.PutCluster(c)
	}, nil
}

// rotate creates the next root. It returns nil if the cluster does not have the root's
// key, because then the current root stays.
func (r *Responder) rotate(ctx context.Context, c *modelv1.Cluster, msg *controlv1.RotateRootRequest) (begin func(c *modelv1.Cluster, by string, at int64) error, err error) {
	if rootKeyExternal(c.GetRoot()) {
		return nil, nil
	}
	return r.cfg.Rotate(ctx, c, msg)
}

// finish creates new default join tokens, unless the settings disable them. It deletes
// the previous roots, because no token pins them and no login address or context may lead from them to the new one.
func finish(tx *store.Tx, worker, manager sealed.Secret) error {
	c := proto.CloneOf(tx.Cluster())
	condemnation, last := c.GetCondemnation(), c.GetRoot().GetLast()
	if len(condemnation.GetRotation()) == 0 {
		left := usersOfAncestors(tx.Snapshot) // the last rotation is unrelated
		last = &modelv1.RootRotationEnd{Stragglers: left[:min(len(left), maxStragglers)], LeftBehind: uint64(len(left))}
	}
	c.Root.Former, c.Root.Via, c.Root.Ancestors = nil, nil, nil
	if !c.GetSpec().GetNoStandingTokens() {
		c.WorkerToken, c.ManagerToken = worker.Reveal(), manager.Reveal()
	}
	known := withDigests(c.GetCondemned().GetKnownAccess(), condemnation.GetKnownAccess()...)
	c.Condemnation, c.Condemned = nil, &modelv1.CondemnationEnd{
		Id: condemnation.GetId(), Nodes: condemnation.GetNodes(), StartedAt: condemnation.GetStartedAt(), EndedAt: tx.Base().Now().UnixNano(),
		Stragglers: last.GetStragglers(), LeftBehind: last.GetLeftBehind(), Relocked: condemnation.GetRelocked(),
	}
	if recordsExposure(c) {
		c.Condemned.KnownAccess, c.Condemned.RootKept = known, len(condemnation.GetRotation()) == 0
		c.Condemned.ExposedCas = ExposedCAs(c)
	}
	return tx.PutCluster(c)
}
