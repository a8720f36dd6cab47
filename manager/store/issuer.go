package store

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// ClaimIssuerName is the name of an issuer; its owner is the issuer.
	ClaimIssuerName = "issuer-name"
	// ClaimIssuerClient has a key from IssuerClientKey; its owner is the issuer.
	ClaimIssuerClient = "issuer-client"
	// ClaimUsedToken marks an ID token that has given a login. It has a key from UsedTokenKey. Its owner is the first rule of
	// the login, and it outlives that rule: the leader releases it when the token has expired.
	ClaimUsedToken = "used-token"

	// MaxEndedLogins limits the logins that one transaction should delete, because an entry has a limit of operations.
	MaxEndedLogins = 1000
)

// IssuerClientKey returns what distinguishes the tokens of an issuer from those of all others.
func IssuerClientKey(spec *modelv1.IssuerSpec) string {
	return spec.GetUrl() + " " + spec.GetClientId()
}

// UsedTokenKey returns the key of the mark for a token. The keys sort by validUntil.
func UsedTokenKey(validUntil time.Time, token ca.Digest) string {
	return fmt.Sprintf("%012d/%s", validUntil.Unix(), hex.EncodeToString(token[:16]))
}

var issuerOrder = order[*modelv1.Issuer]{less: func(a, b *modelv1.Issuer) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 }}

func userOrders() []order[*modelv1.User] {
	byID := func(a, b *modelv1.User) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 }
	return []order[*modelv1.User]{{less: byID}, {less: byID, holds: func(u *modelv1.User) bool { return u.GetLogin() != nil }}}
}

// Issuer returns the issuer with the id.
func (s *Snapshot) Issuer(x id.ID) *modelv1.Issuer { return s.state.issuer(x[:]) }

// Issuers walks all issuers by id.
func (s *Snapshot) Issuers() iter.Seq[*modelv1.Issuer] { return s.state.issuers.all() }

// Logins walks the users who have logged in, by id.
func (s *Snapshot) Logins() iter.Seq[*modelv1.User] { return s.state.logins() }

// CountLogins returns the number of users who have logged in.
func (s *Snapshot) CountLogins() int { return s.state.users.trees[userLogins].Len() }

// PutIssuer writes an issuer. It must be new or made from the object that tx read.
func (tx *Tx) PutIssuer(i *modelv1.Issuer) error {
	if err := tx.checkBase(KindIssuer, i.GetId(), i.GetMeta()); err != nil {
		return err
	}
	i = proto.CloneOf(i)
	i.Meta = nil
	return tx.write(KindIssuer, i.GetId(), &logv1.Operation{Op: &logv1.Operation_PutIssuer{PutIssuer: i}})
}

// EndLogins deletes up to MaxEndedLogins of the logins for which ends returns true, and returns their number.
func (tx *Tx) EndLogins(ends func(*modelv1.User) bool) (n int, err error) {
	for u := range tx.Base().Logins() {
		if !ends(u) {
			continue
		}
		if err := tx.Delete(KindUser, u.GetId()); err != nil {
			return 0, err
		}
		if n++; n == MaxEndedLogins {
			break
		}
	}
	return n, nil
}

func (s *state) issuer(key []byte) *modelv1.Issuer {
	i, _ := s.issuers.get(&modelv1.Issuer{Id: key})
	return i
}

func (s *state) logins() iter.Seq[*modelv1.User] {
	return s.users.run(userLogins, &modelv1.User{}, func(*modelv1.User) bool { return true })
}

// putIssuer writes an issuer, and deletes the logins of the rules that it has lost.
func (s *state) putIssuer(i *modelv1.Issuer) *Conflict {
	if bad := checkID(KindIssuer, i.GetId()); bad != nil {
		return bad
	}
	old := s.issuer(i.GetId())
	i.Meta = s.newMeta(old.GetMeta())
	put(s, &s.issuers, i, Change{Kind: KindIssuer, Key: i.GetId()})
	s.removeLoginsOf(lostRules(old, i))
	return nil
}

// removeIssuer deletes an issuer with its claims and its logins.
func (s *state) removeIssuer(x id.ID) {
	if i := s.issuer(x[:]); i != nil {
		drop(s, &s.issuers, i, Change{Kind: KindIssuer, Key: i.GetId()})
		s.dropClaimsOf(x)
		s.removeLoginsOf(lostRules(i, nil))
	}
}

// lostRules returns the ids of the rules that old has and now lacks.
func lostRules(old, now *modelv1.Issuer) map[id.ID]bool {
	lost := map[id.ID]bool{}
	for _, r := range old.GetRules() {
		lost[id.Of(r.GetId())] = true
	}
	for _, r := range now.GetRules() {
		delete(lost, id.Of(r.GetId()))
	}
	return lost
}

func (s *state) removeLoginsOf(rules map[id.ID]bool) {
	if len(rules) == 0 {
		return
	}
	for _, u := range slices.Collect(s.logins()) {
		if slices.ContainsFunc(u.GetLogin().GetRules(), func(rule []byte) bool { return rules[id.Of(rule)] }) {
			s.removeUser(id.Of(u.GetId()))
		}
	}
}

// HasRules reports whether a login has rules, and all of them exist. Apply keeps this true for every login.
func (s *Snapshot) HasRules(l *modelv1.Login) bool {
	rules := s.state.issuer(l.GetIssuer()).GetRules()
	return len(l.GetRules()) > 0 && !slices.ContainsFunc(l.GetRules(), func(x []byte) bool {
		return !slices.ContainsFunc(rules, func(r *modelv1.LoginRule) bool { return bytes.Equal(r.GetId(), x) })
	})
}
