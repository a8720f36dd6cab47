package store

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/audit"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (t *changeText) issuer(a, b *modelv1.Issuer) {
	if t.created(a != nil, b != nil) {
		return
	}
	t.addIf(a == nil, "at %s", b.GetSpec().GetUrl())
	t.addIf(a != nil && !proto.Equal(a.GetSpec(), b.GetSpec()), "other settings")
	t.addIf(a != nil && (!bytes.Equal(a.GetFetched().GetKeys(), b.GetFetched().GetKeys()) || !bytes.Equal(a.GetSpec().GetKeys(), b.GetSpec().GetKeys())), "other keys")
	added, lost := lostRules(b, a), lostRules(a, b)
	for _, r := range b.GetRules() {
		if added[id.Of(r.GetId())] {
			t.addIf(true, "with rule %s", ruleText(r))
		}
	}
	for _, r := range a.GetRules() {
		if lost[id.Of(r.GetId())] {
			t.addIf(true, "without rule %s", ruleText(r))
		}
	}
}

// ruleText has the roles before the claims, because a record cuts long text.
func ruleText(r *modelv1.LoginRule) string {
	var roles, claims []string
	for _, g := range r.GetGrants() {
		roles = append(roles, enumText(g.GetRole().String(), "USER_ROLE_")+" in team "+g.GetTeam())
	}
	if len(r.GetSecrets()) > 0 {
		roles = append(roles, "supplier of "+strings.Join(r.GetSecrets(), " "))
	}
	if len(roles) == 0 {
		roles = []string{enumText(r.GetRole().String(), "USER_ROLE_")}
	}
	for _, name := range slices.Sorted(maps.Keys(r.GetClaims())) {
		claims = append(claims, name+"="+r.GetClaims()[name])
	}
	return idText(r.GetId()) + ": " + strings.Join(roles, " and ") + " for " + strings.Join(claims, " ")
}

// loginOrigin returns the objects that follow a new login in its audit record: the issuer with the subject, the rules, and each claim.
func (s *state) loginOrigin(l *modelv1.Login) []audit.Object {
	var rules []string
	for _, x := range l.GetRules() {
		rules = append(rules, id.Of(x).Short())
	}
	issuer := audit.Object{Kind: kinds[KindIssuer].name, ID: idText(l.GetIssuer()), Name: s.issuer(l.GetIssuer()).GetSpec().GetName(), Became: "rules " + strings.Join(rules, " ")}
	origin := []audit.Object{issuer, {Kind: "claim", Name: "sub", Became: l.GetSubject()}}
	for _, name := range slices.Sorted(maps.Keys(l.GetClaims())) {
		if name != "sub" {
			origin = append(origin, audit.Object{Kind: "claim", Name: name, Became: l.GetClaims()[name]})
		}
	}
	return origin
}
