package store

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var tok = num(700)

func TestATokenIsNotUsedMoreOftenThanItsLimit(t *testing.T) {
	t.Parallel()
	s := New()
	must(t, s, opToken(tok, "h", 2))
	must(t, s, opToken(tok, "h", 2, node1))
	must(t, s, opToken(tok, "h", 2, node1, num(3)))
	refused(t, s, "a third use", opToken(tok, "h", 2, node1, num(3), num(4)))
	refused(t, s, "the removal of a use", opToken(tok, "h", 2, node1))
	refused(t, s, "a use with another node", opToken(tok, "h", 2, node1, num(4)))
	refused(t, s, "a higher limit of uses", opToken(tok, "h", 3, node1, num(3), num(4)))
	refused(t, s, "another secret", opToken(tok, "other", 2, node1, num(3)))
	refused(t, s, "a second token with the same secret", opToken(num(701), "h", 1))
	refused(t, s, "a token without a secret", opToken(num(701), "", 1))
	refused(t, s, "a token without an id", opToken(num(0), "x", 1))
	if got := s.Snapshot().TokenByHash([]byte("h")); len(got.GetUsed()) != 2 {
		t.Errorf("token = %v, want 2 uses", got)
	}
	must(t, s, opDelete(KindToken, tok.Bytes()), opDelete(KindToken, num(999).Bytes()))
	if s.Snapshot().CountTokens() != 0 || s.Snapshot().TokenByHash([]byte("h")) != nil {
		t.Error("a deleted token still exists or is still counted")
	}
	must(t, s, opToken(num(701), "h", 1))
}

func TestAnEndedTokenStaysEnded(t *testing.T) {
	t.Parallel()
	s := New()
	over := func(end modelv1.TokenEnd) *logv1.Operation {
		op := opToken(tok, "h", 2)
		op.GetPutToken().End = end
		return op
	}
	must(t, s, over(modelv1.TokenEnd_TOKEN_END_UNSPECIFIED))
	must(t, s, over(modelv1.TokenEnd_TOKEN_END_REVOKED))
	refused(t, s, "the reactivation of an ended token", over(modelv1.TokenEnd_TOKEN_END_UNSPECIFIED))
	refused(t, s, "another end", over(modelv1.TokenEnd_TOKEN_END_EXPIRED))
}

// TestConcurrentUsesOfATokenConflict checks that apply accepts one use of a single-use
// token, if several transactions used it on the same state.
func TestConcurrentUsesOfATokenConflict(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		uses, racers := rapid.Uint32Range(1, 5).Draw(t, "uses"), rapid.IntRange(1, 30).Draw(t, "racers")
		s := New()
		apply := func(u *logv1.Unit) error {
			next := s.Snapshot().Index() + 1
			return s.ApplyProto(next, int64(next), []*logv1.Transaction{transaction(u)})[0]
		}
		if err := apply(unit(opToken(tok, "h", uses))); err != nil {
			t.Fatal(err)
		}
		stale := make([]*logv1.Unit, racers)
		for i := range stale {
			tx := newTx(s.Snapshot())
			token := proto.CloneOf(tx.Token(tok))
			token.Used = append(token.Used, &modelv1.TokenUse{Node: num(uint64(i) + 1).Bytes()})
			if err := tx.PutToken(token); err != nil {
				t.Fatal(err)
			}
			stale[i] = tx.finish()
		}
		won := 0
		for _, u := range stale {
			if apply(u) == nil {
				won++
			}
		}
		if got := len(s.Snapshot().Token(tok).GetUsed()); won != 1 || got != 1 {
			t.Fatalf("%d of %d transactions were applied and the token has %d uses, want 1 and 1", won, racers, got)
		}
	})
}
