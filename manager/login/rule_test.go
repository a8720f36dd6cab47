package login

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-project/skep/internal/claims"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/manager/login/logintest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// claimsOf parses "name=value name=value".
func claimsOf(text string) map[string]string {
	rule := map[string]string{}
	for pair := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(pair, "=")
		rule[name] = value
	}
	return rule
}

func identityOf(t *testing.T, c with) *Identity {
	t.Helper()
	set, err := claims.OfToken(logintest.New("10.0.0.1:443").Sign(c))
	if err != nil {
		t.Fatal(err)
	}
	return &Identity{Subject: set.One("sub"), claims: set}
}

func TestARuleThatAdmitsStrangersIsRefused(t *testing.T) {
	t.Parallel()
	own, github := &modelv1.IssuerSpec{Url: "https://id.example.com"}, &modelv1.IssuerSpec{Url: publicPlatforms[0]}
	for _, tt := range []struct {
		issuer     *modelv1.IssuerSpec
		rule, want string
	}{
		{own, "groups=devs", ""}, {own, "groups=devs sub=a*", ""}, {github, "repository_owner_id=65 repository=acme/*", ""},
		{&modelv1.IssuerSpec{Url: publicPlatforms[1], ClientId: "skep"}, "groups_direct=acme", ""},
		{own, "", "one claim without *"}, {own, "sub=* groups=a*", "one claim without *"}, {own, "email=*@example.com groups=a", "only at the end"},
		{own, "aud=skep", "every token"}, {own, "iss=x", "every token"}, {own, "email_verified=true", "strangers"},
		{own, "name=Dev", "choose"}, {own, "preferred_username=dev groups=a", "choose"},
		{own, "repository=acme/shop", "repository_id"}, {own, "project_path=acme/shop project_id=2*", "project_id"}, {own, "sub=repo:acme/shop:ref:main", "repository_id"},
		{github, "ref=refs/heads/main", "repository_id"},
		{own, "groups=", "printable"}, {own, "groups=a\x1b", "printable"}, {own, "groups=" + strings.Repeat("a", maxValue+1), "printable"},
		{own, "a=1 b=1 c=1 d=1 e=1 f=1 g=1 h=1 i=1 j=1 k=1", "at most 10"},
	} {
		var f faults.List
		CheckRule(&f, tt.issuer, claimsOf(tt.rule))
		if got := strings.Join(f, "; "); (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("rule %.40q at %s: got %q, want %q", tt.rule, tt.issuer.GetUrl(), got, tt.want)
		}
	}
}

func TestWhichTokensARuleAllows(t *testing.T) {
	t.Parallel()
	const refused = "no rule of issuer corp allows"
	const mainOnGitHub, mainOnGitLab = "repository_id=4711 ref=refs/heads/main", "project_id=20 ref=main"
	for _, tt := range []struct {
		holder     string
		change     with
		rule, want string
	}{
		{"person", nil, "groups=shop-devs", ""},
		{"person", nil, "groups=shop-* sub=00u7k2", ""},
		{"person", nil, "groups=shop", refused},
		{"person", nil, "groups=shop-devs sub=other", refused},
		{"person", with{"groups": nil}, "groups=* sub=00u7k2", refused},
		{"person", nil, "email=dev@example.com", ""},
		{"person", with{"email_verified": "true"}, "email=dev@example.com", ""},
		{"person", with{"email_verified": false}, "email=dev@example.com", "email_verified=true"},
		{"person", with{"email_verified": nil}, "email=dev@example.com", "email_verified=true"},
		{"person", with{"email_verified": nil}, "groups=staff", ""},
		{"person", with{"groups": nil, "_claim_names": with{"groups": "src1"}}, "groups=staff", "too many"},
		{"github", nil, mainOnGitHub, ""},
		{"github", nil, "repository_owner_id=65 repository=acme/*", ""},
		{"github", with{"repository_id": "666"}, mainOnGitHub, refused},
		{"github", with{"ref": "refs/heads/main2"}, mainOnGitHub, refused},
		{"github", nil, "ref=refs/heads/main", "repository_id"},
		{"github", with{"event_name": "pull_request_target"}, mainOnGitHub, "event_name=pull_request_target"},
		{"github", with{"event_name": "issue_comment"}, mainOnGitHub, "event_name=issue_comment"},
		{"github", with{"event_name": "pull_request_target"}, mainOnGitHub + " event_name=pull_request_target", ""},
		{"gitlab", nil, mainOnGitLab + " runner_id=1", ""},
		{"gitlab", nil, "ref=main", "project_id"},
		{"gitlab", with{"ref_type": "tag"}, mainOnGitLab, "ref_type=tag"},
		{"gitlab", with{"ref_type": "tag"}, "project_id=20", ""},
		{"gitlab", with{"pipeline_source": "merge_request_event"}, mainOnGitLab, "pipeline_source=merge_request_event"},
		{"gitlab", with{"pipeline_source": "parent_pipeline"}, mainOnGitLab, "pipeline_source=parent_pipeline"},
		{"gitlab", with{"pipeline_source": "external_pull_request_event"}, mainOnGitLab, "pipeline_source="},
		{"kubernetes", nil, "kubernetes.io.namespace=ci", ""},
	} {
		issuer := &modelv1.Issuer{Spec: &modelv1.IssuerSpec{Name: "corp"}, Rules: []*modelv1.LoginRule{{Claims: claimsOf(tt.rule), Role: viewer}}}
		_, err := Match(issuer, identityOf(t, logintest.Holders[tt.holder].With(tt.change)))
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s with %v, rule %q: got %v, want %q", tt.holder, tt.change, tt.rule, err, tt.want)
		}
	}
}

// ruleWithRole parses "admin", or "shop=viewer" for a team.
func ruleWithRole(text string) *modelv1.LoginRule {
	named := func(name string) modelv1.UserRole {
		return modelv1.UserRole(modelv1.UserRole_value["USER_ROLE_"+strings.ToUpper(name)])
	}
	r := &modelv1.LoginRule{Id: []byte(text), Claims: claimsOf("groups=staff"), Role: named(text)}
	if team, role, ok := strings.Cut(text, "="); ok {
		r.Role, r.Grants = named("team_"+role), []*modelv1.Grant{{Team: team, Role: named(role)}}
	}
	return r
}

func TestALoginHasTheRolesOfAllItsRules(t *testing.T) {
	t.Parallel()
	for roles, want := range map[string]string{
		"discovery": "discovery", "discovery rotator": "rotator", "viewer operator shop=operator": "operator", "rotator admin viewer": "admin",
		"shop=viewer discovery": "team_viewer shop=viewer", "shop=operator bank=viewer shop=viewer": "team_operator bank=viewer shop=operator",
		"viewer bank=viewer shop=operator": "viewer shop=operator", "rotator viewer": "refused", "rotator shop=viewer": "refused",
		"supplier discovery": "supplier", "supplier operator viewer": "operator", "supplier admin": "admin",
		"supplier viewer": "refused", "supplier shop=operator": "refused", "supplier rotator": "refused",
	} {
		issuer := &modelv1.Issuer{}
		for text := range strings.FieldsSeq(roles) {
			issuer.Rules = append(issuer.Rules, ruleWithRole(text))
		}
		u, err := Match(issuer, identityOf(t, logintest.Holders["person"]))
		got := u.GetRole().String()
		for _, g := range u.GetGrants() {
			got += fmt.Sprintf(" %s=%s", g.GetTeam(), g.GetRole())
		}
		if got = strings.ToLower(strings.ReplaceAll(got, "USER_ROLE_", "")); err != nil {
			got = "refused"
		}
		if got != want || len(u.GetLogin().GetRules()) != len(issuer.GetRules()) {
			t.Errorf("rules %q give %q by %q, %v; want %q", roles, got, u.GetLogin().GetRules(), err, want)
		}
	}
}

func TestASupplierHasTheSecretsOfItsMatchingRules(t *testing.T) {
	t.Parallel()
	issuer := &modelv1.Issuer{}
	add := func(claims string, role modelv1.UserRole, secrets ...string) (string, error) {
		issuer.Rules = append(issuer.Rules, &modelv1.LoginRule{Claims: claimsOf(claims), Role: role, Secrets: secrets})
		u, err := Match(issuer, identityOf(t, logintest.Holders["person"]))
		return strings.Join(u.GetSecrets(), " "), err
	}
	for _, tt := range [][3]string{{"groups=staff", "b c", "b c"}, {"groups=others", "d", "b c"}, {"groups=staff", "a b", "a b c"}} {
		if got, err := add(tt[0], supplier, strings.Fields(tt[1])...); err != nil || got != tt[2] {
			t.Errorf("with %q for %s: %q, %v; want %q", tt[1], tt[0], got, err, tt[2])
		}
	}
	for n := 4; n <= maxSecrets+1; n++ {
		if _, err := add("groups=staff", supplier, fmt.Sprint("key", n)); (err != nil) != (n > maxSecrets) {
			t.Errorf("with %d secrets: %v, want at most %d accepted", n, err, maxSecrets)
		}
	}
	if got, err := add("groups=staff", operator); err != nil || got != "" {
		t.Errorf("an operator has the secrets %q, %v; want no list", got, err)
	}
}

func TestALoginRecordsTheClaimsOfItsRulesAndItsRun(t *testing.T) {
	t.Parallel()
	issuer := &modelv1.Issuer{Rules: []*modelv1.LoginRule{
		{Claims: claimsOf("repository_id=4711 ref=refs/*"), Role: viewer}, {Claims: claimsOf("repository_id=1 workflow=deploy"), Role: admin},
	}}
	who := identityOf(t, logintest.Holders["github"])
	u, err := Match(issuer, who)
	want := claimsOf("repository_id=4711 ref=refs/heads/main actor=dev run_id=1658821493 sha=5f1e9c0d")
	if diff := cmp.Diff(want, u.GetLogin().GetClaims()); err != nil || diff != "" || who.Label() != "acme/shop" {
		t.Errorf("error %v, label %q, claims (-want +got):\n%s", err, who.Label(), diff)
	}
}

func TestTheSettingsOfAnIssuerSuitPeopleOrJobs(t *testing.T) {
	t.Parallel()
	for want, spec := range map[string]*modelv1.IssuerSpec{
		"": {ClientId: "skep", Scopes: []string{"groups"}, Device: true}, "need a client id": {Device: true}, "are for jobs": {ClientId: "skep", Reusable: true},
		"audience of jobs": {ClientId: "skep:1"}, "without spaces": {ClientId: "a b"}, "scope": {ClientId: "skep", Scopes: []string{"a b"}},
		"ttl 1ns": {Ttl: 1}, "ttl 169h": {Ttl: int64(maxLifetime + jobLifetime)}, "certificate to trust": {Trust: [][]byte{{1}}},
	} {
		var f faults.List
		spec.Name = "corp"
		CheckIssuer(&f, spec)
		if got := strings.Join(f, "; "); (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%v: got %q, want %q", spec, got, want)
		}
	}
}
