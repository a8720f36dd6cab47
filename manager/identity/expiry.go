package identity

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// expiryInterval is the interval at which the leader records what has expired. An expired
	// token is refused even before that.
	expiryInterval = 5 * time.Second
	// TokensKept is how long ended tokens are kept, and maxEnded how many of them.
	TokensKept = 30 * 24 * time.Hour
	maxEnded   = 1000
	// Overlap is how long the previous default token stays valid after an automatic
	// rotation. It never exceeds the rotation interval.
	Overlap = time.Hour
)

// Run ends expired tokens and pending nodes, and rotates the default join tokens, while
// this manager leads. It reads the current state each time, so a new leader continues the
// work. It returns when ctx ends.
func (reg *Registry) Run(ctx context.Context, log *slog.Logger) error {
	t := time.NewTicker(expiryInterval)
	defer t.Stop()
	for {
		if err := reg.expireOnce(ctx); err != nil && ctx.Err() == nil {
			log.LogAttrs(ctx, slog.LevelDebug, "updating join tokens failed, retrying", slog.Any("err", err))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
	}
}

// expireOnce records the changes that are due. Without any it writes nothing.
func (reg *Registry) expireOnce(ctx context.Context) error {
	worker, manager := ca.NewTokenSecret(), ca.NewTokenSecret()
	_, err := reg.db.Update(ctx, nil, func(tx *store.Tx) error {
		if tx.Cluster() == nil {
			return nil
		}
		at := tx.Base().Now()
		if c := rotateDefaultTokens(tx.Cluster(), at, worker.Reveal(), manager.Reveal()); c != nil {
			if err := tx.PutCluster(c); err != nil {
				return err
			}
		}
		if err := expirePending(tx, at); err != nil {
			return err
		}
		return endTokens(tx, at)
	})
	return err
}

// rotateDefaultTokens returns a copy of the cluster with its default tokens rotated or expired, or
// nil if nothing changes.
func rotateDefaultTokens(c *modelv1.Cluster, at time.Time, worker, manager []byte) *modelv1.Cluster {
	every, nanos := int64(clusterspec.TokenRotation(c)), at.UnixNano()
	off := every == 0 || c.GetCondemnation() != nil // there are no default tokens during the recovery
	due := !off && nanos >= clusterspec.NextTokenRotation(c)
	over := c.GetPreviousUntil() != 0 && nanos >= c.GetPreviousUntil()
	if !due && !over && (!off || c.GetTokensRotatedAt() == 0) {
		return nil
	}
	out := proto.CloneOf(c)
	if over {
		out.PreviousWorkerToken, out.PreviousManagerToken, out.PreviousUntil = nil, nil, 0
	}
	switch {
	case off:
		out.TokensRotatedAt = 0
	case due && c.GetTokensRotatedAt() == 0:
		out.TokensRotatedAt = nanos // rotation was just enabled
	case due:
		out.PreviousWorkerToken, out.PreviousManagerToken = c.GetWorkerToken(), c.GetManagerToken()
		out.WorkerToken, out.ManagerToken = worker, manager
		out.TokensRotatedAt, out.PreviousUntil = nanos, nanos+min(int64(Overlap), every)
	}
	return out
}

// expirePending deletes the nodes that were not accepted in time.
func expirePending(tx *store.Tx, at time.Time) error {
	var late []*modelv1.Node
	for n := range tx.Nodes() {
		if n.GetMembership() == pending && at.UnixNano() >= pendingUntil(n) {
			late = append(late, n)
		}
	}
	for _, n := range late {
		if t := tx.TokenByHash(n.GetTokenHash()); t != nil {
			t = proto.CloneOf(t)
			for _, u := range t.GetUsed() {
				if string(u.GetNode()) == string(n.GetId()) {
					u.Verdict = modelv1.TokenVerdict_TOKEN_VERDICT_LAPSED
				}
			}
			if err := tx.PutToken(t); err != nil {
				return err
			}
		}
		if err := tx.Delete(store.KindNode, n.GetId()); err != nil {
			return err
		}
	}
	return nil
}

// endTokens marks the tokens that have expired or belong to another history. It deletes
// those that ended long ago, and the oldest if there are too many.
func endTokens(tx *store.Tx, at time.Time) error {
	var over []*modelv1.JoinToken
	var ended []*modelv1.JoinToken
	for t := range tx.Tokens() {
		if t.GetEnd() != 0 {
			ended = append(ended, t)
		} else if x := endedToken(t, tx.Cluster(), at); x != nil {
			over = append(over, x)
		}
	}
	for _, t := range over {
		if err := tx.PutToken(t); err != nil {
			return err
		}
	}
	slices.SortFunc(ended, func(a, b *modelv1.JoinToken) int {
		return cmp.Or(cmp.Compare(a.GetEndedAt(), b.GetEndedAt()), id.Compare(id.Of(a.GetId()), id.Of(b.GetId())))
	})
	for i, t := range ended {
		if len(ended)-i <= maxEnded && at.UnixNano() < t.GetEndedAt()+int64(TokensKept) {
			break
		}
		if err := tx.Delete(store.KindToken, t.GetId()); err != nil {
			return err
		}
	}
	return nil
}

// endedToken returns a copy of the token that is marked as ended, or nil if it is still valid.
func endedToken(t *modelv1.JoinToken, c *modelv1.Cluster, at time.Time) *modelv1.JoinToken {
	var end modelv1.TokenEnd
	var why string
	switch {
	case string(t.GetHistory()) != string(c.GetHistory()):
		end, why = modelv1.TokenEnd_TOKEN_END_REVOKED, "the swarm was restored or re-created after the token was created"
	case at.UnixNano() >= t.GetExpiresAt():
		end = modelv1.TokenEnd_TOKEN_END_EXPIRED
	default:
		return nil
	}
	t = proto.CloneOf(t)
	t.End, t.EndedAt, t.EndReason = end, at.UnixNano(), why
	return t
}
