package store

import (
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// putUser writes a user. The name of an existing user never changes, because messages and
// answered requests refer to it.
func (s *state) putUser(u *modelv1.User) *Conflict {
	if bad := checkID(KindUser, u.GetId()); bad != nil {
		return bad
	}
	old, had := s.users.get(u)
	if had && old.GetName() != u.GetName() {
		return conflictf(KindUser, u.GetId(), "has the name %s, which cannot change", old.GetName())
	}
	if l := u.GetLogin(); l != nil && !(&Snapshot{state: s}).HasRules(l) {
		return conflictf(KindUser, u.GetId(), "has logged in by a rule that was removed")
	}
	u.Meta = s.newMeta(old.GetMeta())
	put(s, &s.users, u, userChange(u))
	return nil
}

func userChange(u *modelv1.User) Change { return Change{Kind: KindUser, Key: u.GetId()} }

// removeUser deletes a user and the claims it owns. Deleting an absent user succeeds.
func (s *state) removeUser(x id.ID) {
	if u, ok := s.users.get(&modelv1.User{Id: x[:]}); ok {
		drop(s, &s.users, u, userChange(u))
		s.dropClaimsOf(x)
	}
}
