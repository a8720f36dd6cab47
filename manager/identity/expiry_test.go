package identity_test

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/identity"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// expiryTest is a cluster whose leader runs Registry.Run. The test sets its log time.
type expiryTest struct {
	*testing.T
	store *store.Store
	db    *store.DB
	log   *storetest.Log
}

func runExpiry(t *testing.T, test func(e *expiryTest)) {
	synctest.Test(t, func(t *testing.T) {
		e := &expiryTest{T: t}
		e.store, e.db, e.log = storetest.New()
		e.edit(func(tx *store.Tx) error {
			return tx.PutCluster(&modelv1.Cluster{Id: id.New().Bytes(), History: []byte("one"), Spec: &modelv1.ClusterSpec{},
				WorkerToken: []byte("w"), ManagerToken: []byte("m")})
		})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- identity.NewRegistry(e.db).Run(ctx, quiet) }()
		test(e)
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func (e *expiryTest) edit(fn func(tx *store.Tx) error) {
	e.Helper()
	if _, err := e.db.Update(e.Context(), nil, fn); err != nil {
		e.Fatal(err)
	}
}

func (e *expiryTest) spec(change func(*modelv1.ClusterSpec)) {
	e.Helper()
	e.edit(func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		change(c.Spec)
		return tx.PutCluster(c)
	})
	e.waitForRun()
}

// waitForRun waits until Registry.Run has checked again.
func (e *expiryTest) waitForRun() {
	time.Sleep(10 * time.Second)
	synctest.Wait()
}

// advance advances log time and returns the cluster after the next check.
func (e *expiryTest) advance(d time.Duration) *modelv1.Cluster {
	e.Helper()
	e.log.Advance(d)
	e.edit(func(tx *store.Tx) error { return tx.PutNode(&modelv1.Node{Id: id.New().Bytes()}) })
	e.waitForRun()
	return e.store.Snapshot().Cluster()
}

func (e *expiryTest) token(x id.ID, change func(*modelv1.JoinToken)) {
	e.Helper()
	e.edit(func(tx *store.Tx) error {
		token := &modelv1.JoinToken{Id: x.Bytes(), SecretHash: x.Bytes(), Role: asWorker, Uses: 5, History: []byte("one"),
			ExpiresAt: tx.LogTime().Add(time.Hour).UnixNano()}
		change(token)
		return tx.PutToken(token)
	})
}

func TestDefaultTokenRotation(t *testing.T) {
	runExpiry(t, func(e *expiryTest) {
		if c := e.advance(1000 * time.Hour); !bytes.Equal(c.GetWorkerToken(), []byte("w")) {
			t.Fatal("tokens were rotated without a rotation interval")
		}
		e.spec(func(s *modelv1.ClusterSpec) { s.TokenRotation = int64(24 * time.Hour) })
		if c := e.advance(23 * time.Hour); !bytes.Equal(c.GetWorkerToken(), []byte("w")) {
			t.Fatal("tokens were rotated before the interval ended")
		}
		c := e.advance(time.Hour + time.Minute)
		if bytes.Equal(c.GetWorkerToken(), []byte("w")) || bytes.Equal(c.GetManagerToken(), []byte("m")) ||
			!bytes.Equal(c.GetPreviousWorkerToken(), []byte("w")) || !bytes.Equal(c.GetPreviousManagerToken(), []byte("m")) {
			t.Fatalf("after the interval: %v, want new tokens and the previous ones", c)
		}
		if c = e.advance(58 * time.Minute); c.GetPreviousWorkerToken() == nil {
			t.Error("the previous tokens expired too early")
		}
		second := c.GetWorkerToken()
		if c = e.advance(3 * time.Minute); c.GetPreviousWorkerToken() != nil || c.GetPreviousUntil() != 0 || !bytes.Equal(c.GetWorkerToken(), second) {
			t.Errorf("after the overlap: %v, want no previous tokens", c)
		}
		if c = e.advance(24 * time.Hour); bytes.Equal(c.GetWorkerToken(), second) || !bytes.Equal(c.GetPreviousWorkerToken(), second) {
			t.Errorf("after the second interval: %v, want new tokens again", c)
		}
		// Rotation that is disabled and enabled again starts a new interval.
		e.spec(func(s *modelv1.ClusterSpec) { s.TokenRotation = 0 })
		third := e.advance(100 * time.Hour).GetWorkerToken()
		e.spec(func(s *modelv1.ClusterSpec) { s.TokenRotation = int64(24 * time.Hour) })
		if c = e.advance(23 * time.Hour); !bytes.Equal(c.GetWorkerToken(), third) {
			t.Error("tokens were rotated by the interval from before rotation was disabled")
		}
	})
}

func (e *expiryTest) setLevel(level uint32) {
	e.Helper()
	e.edit(func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		c.FeatureLevel = level
		return tx.PutCluster(c)
	})
}

func TestTheDefaultTokensRotateDailyFromTheSeventhLevel(t *testing.T) {
	runExpiry(t, func(e *expiryTest) {
		if c := e.advance(100 * time.Hour); string(c.GetWorkerToken()) != "w" {
			t.Fatal("the tokens were rotated below level 7")
		}
		e.setLevel(featurelevel.Seventh)
		e.waitForRun()
		if c := e.advance(23 * time.Hour); string(c.GetWorkerToken()) != "w" {
			t.Fatal("the tokens were rotated less than a day after the level rose")
		}
		c := e.advance(61 * time.Minute)
		if string(c.GetWorkerToken()) == "w" || string(c.GetManagerToken()) == "m" || string(c.GetPreviousWorkerToken()) != "w" {
			t.Fatalf("after a day: %v, want new tokens and the previous ones", c)
		}
		e.spec(func(s *modelv1.ClusterSpec) { s.TokenRotation = int64(clusterspec.NoTokenRotation) })
		if got := e.advance(100 * time.Hour).GetWorkerToken(); !bytes.Equal(got, c.GetWorkerToken()) {
			t.Error("the tokens were rotated although the rotation is off")
		}
	})
}

func TestTokenOverlapIsLimitedByInterval(t *testing.T) {
	runExpiry(t, func(e *expiryTest) {
		e.spec(func(s *modelv1.ClusterSpec) { s.TokenRotation = int64(20 * time.Minute) })
		c := e.advance(20 * time.Minute)
		if left := time.Unix(0, c.GetPreviousUntil()).Sub(e.store.Snapshot().LogTime()); left < 20*time.Minute || left > 20*time.Minute+5*time.Second {
			t.Errorf("the previous tokens are valid for another %v, want 20m", left)
		}
	})
}

func TestTokensEndByExpiryAndNewHistory(t *testing.T) {
	runExpiry(t, func(e *expiryTest) {
		e.token(id.ID{15: 1}, func(*modelv1.JoinToken) {})
		e.token(id.ID{15: 2}, func(token *modelv1.JoinToken) { token.ExpiresAt += int64(time.Hour) })
		e.token(id.ID{15: 3}, func(token *modelv1.JoinToken) { token.History = []byte("before the restore"); token.ExpiresAt *= 2 })
		e.advance(time.Hour)
		want := []modelv1.TokenEnd{modelv1.TokenEnd_TOKEN_END_EXPIRED, 0, modelv1.TokenEnd_TOKEN_END_REVOKED}
		for i, end := range want {
			if token := e.store.Snapshot().Token(id.ID{15: byte(i + 1)}); token.GetEnd() != end || (end != 0) != (token.GetEndedAt() != 0) {
				t.Errorf("token %d is %v, want end %v", i+1, token, end)
			}
		}
		before := e.store.Snapshot().Index()
		e.waitForRun()
		if after := e.store.Snapshot().Index(); after != before {
			t.Errorf("the next check wrote %d entries, want none", after-before)
		}
		e.advance(identity.TokensKept)
		if left := e.store.Snapshot().CountTokens(); left != 1 {
			t.Errorf("%d tokens are kept, want the one that ended last", left)
		}
	})
}

func TestEndedTokensAreLimited(t *testing.T) {
	runExpiry(t, func(e *expiryTest) {
		for i := range 1003 {
			e.token(id.ID{14: byte(i / 256), 15: byte(i%256 + 0), 0: 1}, func(token *modelv1.JoinToken) {
				token.End, token.EndedAt = modelv1.TokenEnd_TOKEN_END_REVOKED, e.store.Snapshot().LogTime().UnixNano()+int64(i)
			})
		}
		e.waitForRun()
		snap := e.store.Snapshot()
		if snap.CountTokens() != 1000 || snap.Token(id.ID{0: 1, 15: 2}) != nil || snap.Token(id.ID{0: 1, 15: 3}) == nil {
			t.Errorf("%d tokens are kept, want the last 1000", snap.CountTokens())
		}
	})
}

func TestPendingNodeExpires(t *testing.T) {
	runExpiry(t, func(e *expiryTest) {
		x, tok := id.ID{15: 9}, id.ID{15: 1}
		e.token(tok, func(token *modelv1.JoinToken) {
			token.ExpiresAt *= 2
			token.Used = []*modelv1.TokenUse{{Node: x.Bytes(), Verdict: modelv1.TokenVerdict_TOKEN_VERDICT_PENDING}}
		})
		e.edit(func(tx *store.Tx) error {
			return tx.PutNode(&modelv1.Node{Id: x.Bytes(), TokenHash: tok.Bytes(), Membership: modelv1.Membership_MEMBERSHIP_PENDING})
		})
		e.advance(identity.PendingFor - time.Minute)
		if e.store.Snapshot().Node(x) == nil {
			t.Fatal("the pending node was deleted too early")
		}
		e.advance(time.Minute)
		if token := e.store.Snapshot().Token(tok); e.store.Snapshot().Node(x) != nil || token.GetUsed()[0].GetVerdict() != modelv1.TokenVerdict_TOKEN_VERDICT_LAPSED {
			t.Errorf("after the approval time: node %v, token %v; want no node and a lapsed use", e.store.Snapshot().Node(x), token)
		}
	})
}
