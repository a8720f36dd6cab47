package store

import (
	"fmt"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withShopAndBank returns a store with the teams shop and bank.
func withShopAndBank(t *testing.T) *Store {
	t.Helper()
	s := New()
	must(t, s, opCluster(501), &logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Floor}}})
	for name, n := range map[string]uint64{"shop": 801, "bank": 802} {
		team := &modelv1.Team{Id: num(n).Bytes(), Spec: &modelv1.TeamSpec{Name: name, Stacks: []string{name}}}
		must(t, s, &logv1.Operation{Op: &logv1.Operation_PutTeam{PutTeam: team}}, opClaim(ClaimTeamStack, name, num(n)))
	}
	return s
}

// commitAs applies fn as a user of a team, or as an admin if team is "".
func commitAs(s *Store, team string, fn func(*Tx) error) error {
	snap := s.Snapshot()
	if team != "" {
		snap = snap.ForTeams([]string{team})
	}
	tx := newTx(snap)
	if err := tx.run(fn); err != nil {
		return err
	}
	return step(s, tx.unit.GetOperations()...)
}

func markUnpinned(t *testing.T, s *Store, team string, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := commitAs(s, team, func(tx *Tx) error { return tx.MarkUnpinned(name) }); err != nil {
			t.Fatalf("mark %s: %v", name, err)
		}
	}
}

func wantUnpinned(t *testing.T, snap *Snapshot, want bool, names ...string) {
	t.Helper()
	for _, name := range names {
		if got := snap.UnpinnedAt(name) != 0; got != want {
			t.Errorf("%s is marked: %v, want %v", name, got, want)
		}
	}
}

func TestANameCanBeMarkedAsUnpinnedTwice(t *testing.T) {
	t.Parallel()
	s := withShopAndBank(t)
	markUnpinned(t, s, "", "db", "db")
	if !s.Snapshot().HasUnpinned() {
		t.Error("got no mark, want one")
	}
}

func TestATeamReadsAndClearsOnlyItsOwnUnpinnedNames(t *testing.T) {
	t.Parallel()
	s := withShopAndBank(t)
	markUnpinned(t, s, "", "shop_db", "bank_db", "db")
	shop := s.Snapshot().ForTeams([]string{"shop"})
	wantUnpinned(t, shop, true, "shop_db")
	wantUnpinned(t, shop, false, "bank_db", "db")
	for _, name := range []string{"shop_db", "bank_db", "db"} {
		if err := commitAs(s, "shop", func(tx *Tx) error { return tx.ClearUnpinned(name) }); err != nil {
			t.Errorf("clear %s: %v", name, err)
		}
	}
	wantUnpinned(t, s.Snapshot(), false, "shop_db")
	wantUnpinned(t, s.Snapshot(), true, "bank_db", "db")
	if s.Snapshot().ForTeams([]string{"shop"}).HasUnpinned() {
		t.Error("shop reads a mark, want none")
	}
}

func TestATeamWritesNoClaimOfTheClusterExceptItsUnpinnedNames(t *testing.T) {
	t.Parallel()
	s := withShopAndBank(t)
	markUnpinned(t, s, "bank", "bank_db")
	cluster := id.Of(s.Snapshot().Cluster().GetId())
	for what, fn := range map[string]func(*Tx) error{
		"a name of another team":      func(tx *Tx) error { return tx.MarkUnpinned("bank_logs") },
		"a name outside of teams":     func(tx *Tx) error { return tx.MarkUnpinned("shopping") },
		"the release of another mark": func(tx *Tx) error { return tx.Release(ClaimUnpinned, "bank_db", cluster) },
		"a claim of another kind":     func(tx *Tx) error { return tx.Claim(ClaimNodeName, "shop_db", cluster) },
	} {
		if err := commitAs(s, "shop", fn); !errdefs.IsPermissionDenied(err) {
			t.Errorf("%s: %v, want permission denied", what, err)
		}
	}
}

func TestAtTheLimitAnUnpinnedNameReplacesTheOldestOfItsTeam(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ caller, prefix, other string }{
		"a team":              {"shop", "shop_", "db"},
		"an admin for a team": {"", "shop_", "db"},
		"outside of teams":    {"", "logs_", "shop_db"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withShopAndBank(t)
			oldest, last, extra := tt.prefix+"oldest", tt.prefix+"last", tt.prefix+"extra"
			markUnpinned(t, s, "", "bank_db", tt.other, oldest)
			kept := []string{"bank_db", tt.other, last, extra}
			for i := range MaxUnpinned - 2 {
				volume := fmt.Sprint(tt.prefix, i)
				must(t, s, opClaim(ClaimUnpinned, volume, id.Of(s.Snapshot().Cluster().GetId())))
				kept = append(kept, volume)
			}
			markUnpinned(t, s, tt.caller, last, last) // a repetition needs no room
			wantUnpinned(t, s.Snapshot(), true, oldest)
			markUnpinned(t, s, tt.caller, extra)
			wantUnpinned(t, s.Snapshot(), false, oldest)
			wantUnpinned(t, s.Snapshot(), true, kept...)
		})
	}
}
