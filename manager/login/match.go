package login

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxRecorded limits the claims that a login keeps for the audit trail. Further ones are left out.
const maxRecorded = 13

// personClaims name a person beside "sub", which can be opaque. A token of Entra ID can lack "email".
var personClaims = []string{"email", "preferred_username", "upn", "oid"}

// tracedClaims name the person, the run and the commit behind a login.
var tracedClaims = slices.Concat(personClaims, []string{"actor", "user_login", "run_id", "pipeline_id", "sha", "kubernetes.io.pod.name"})

// BelongsTo reports whether the token of a login had a name as its subject, or in upper or lower case as a name of its person.
// People can choose some of these names, so the result must not give access. name must not be empty.
func BelongsTo(l *modelv1.Login, name string) bool {
	return l.GetSubject() == name || slices.ContainsFunc(personClaims, func(claim string) bool { return strings.EqualFold(l.GetClaims()[claim], name) })
}

// Match returns the user for a token: the roles of all rules of the issuer that allow it, and their origin. The caller adds
// the id, the name, the end and the certificate.
func Match(i *modelv1.Issuer, who *Identity) (*modelv1.User, error) {
	var rules []*modelv1.LoginRule
	why := groupsLeftOut(who)
	for _, r := range i.GetRules() {
		if !hasClaims(who.claims, r.GetClaims()) {
			continue
		}
		if text := objection(who.claims, r.GetClaims()); text != "" {
			why = ": " + text
			continue
		}
		rules = append(rules, r)
	}
	if len(rules) == 0 {
		return nil, fmt.Errorf("no rule of issuer %s allows the subject %.100q%s", i.GetSpec().GetName(), who.Subject, why)
	}
	u := &modelv1.User{Login: &modelv1.Login{Issuer: i.GetId(), Subject: who.Subject, Claims: recordedClaims(who, rules)}}
	for _, r := range rules {
		u.Login.Rules = append(u.Login.Rules, r.GetId())
	}
	var err error
	u.Role, u.Grants, err = combineRoles(rules)
	if u.GetRole() == supplier {
		u.Secrets, err = combineSecrets(rules)
	}
	return u, err
}

// groupsLeftOut explains a token of Entra ID for a person with more than 200 groups. It has an address in their place, which
// managers do not follow.
func groupsLeftOut(who *Identity) string {
	if !who.claims.Has("_claim_names.groups") && !who.claims.Has("hasgroups") {
		return ""
	}
	return ": the provider has left out the groups, because they are too many; let it send only those assigned to the application, or use the claim roles"
}

func recordedClaims(who *Identity, rules []*modelv1.LoginRule) map[string]string {
	values := map[string][]string{}
	add := func(name, value string) {
		if value != "" && (len(values) < maxRecorded || values[name] != nil) && !slices.Contains(values[name], value) {
			values[name] = append(values[name], value)
		}
	}
	for _, name := range tracedClaims {
		add(name, who.claims.One(name))
	}
	for _, r := range rules {
		for _, name := range slices.Sorted(maps.Keys(r.GetClaims())) {
			value, _ := matchingValue(who.claims[name], r.GetClaims()[name])
			add(name, value)
		}
	}
	recorded := map[string]string{}
	for name, all := range values {
		text := strings.Join(all, ", ")
		recorded[name] = strings.ToValidUTF8(text[:min(len(text), maxValue)], "")
	}
	return recorded
}

const (
	admin     = modelv1.UserRole_USER_ROLE_ADMIN
	operator  = modelv1.UserRole_USER_ROLE_OPERATOR
	viewer    = modelv1.UserRole_USER_ROLE_VIEWER
	rotator   = modelv1.UserRole_USER_ROLE_ROTATOR
	supplier  = modelv1.UserRole_USER_ROLE_SUPPLIER
	discovery = modelv1.UserRole_USER_ROLE_DISCOVERY
)

// combineRoles returns the roles of some rules as those of one user. Beside another role, discovery is left out.
func combineRoles(rules []*modelv1.LoginRule) (modelv1.UserRole, []*modelv1.Grant, error) {
	has := map[modelv1.UserRole]bool{}
	for _, r := range rules {
		has[r.GetRole()] = true
	}
	delete(has, discovery)
	grants := highestGrants(rules)
	switch {
	case has[admin]:
		return admin, nil, nil
	case has[rotator] && len(has) > 1:
		return 0, nil, errors.New("its rules give the role rotator and another one, which no user can have together")
	case has[rotator]:
		return rotator, nil, nil
	case has[operator]:
		return operator, nil, nil
	case has[supplier] && len(has) > 1:
		return 0, nil, errors.New("its rules give the role supplier and another one, which no user can have together")
	case has[supplier]:
		return supplier, nil, nil
	case has[viewer]:
		return viewer, slices.DeleteFunc(grants, func(g *modelv1.Grant) bool { return g.GetRole() == viewer }), nil
	case has[modelv1.UserRole_USER_ROLE_TEAM_OPERATOR]:
		return modelv1.UserRole_USER_ROLE_TEAM_OPERATOR, grants, nil
	case has[modelv1.UserRole_USER_ROLE_TEAM_VIEWER]:
		return modelv1.UserRole_USER_ROLE_TEAM_VIEWER, grants, nil
	}
	return discovery, nil, nil
}

// maxSecrets limits the secrets that the rules of one login name together. A token that gets more is refused.
const maxSecrets = 100

// combineSecrets returns the secrets of all rules, sorted.
func combineSecrets(rules []*modelv1.LoginRule) ([]string, error) {
	var names []string
	for _, r := range rules {
		names = append(names, r.GetSecrets()...)
	}
	slices.Sort(names)
	if names = slices.Compact(names); len(names) > maxSecrets {
		return nil, fmt.Errorf("its rules name %d secrets, and a login can supply at most %d", len(names), maxSecrets)
	}
	return names, nil
}

// highestGrants returns the highest role in each team, by the name of the team.
func highestGrants(rules []*modelv1.LoginRule) (grants []*modelv1.Grant) {
	roles := map[string]modelv1.UserRole{}
	for _, r := range rules {
		for _, g := range r.GetGrants() {
			if roles[g.GetTeam()] != operator {
				roles[g.GetTeam()] = g.GetRole()
			}
		}
	}
	for _, team := range slices.Sorted(maps.Keys(roles)) {
		grants = append(grants, &modelv1.Grant{Team: team, Role: roles[team]})
	}
	return grants
}
