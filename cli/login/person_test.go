package login

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/oidc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestARepeatedLoginAcceptsNoOtherProvider(t *testing.T) {
	t.Parallel()
	const url = "https://id.example.com"
	r := &request{previous: &contextstore.Login{Provider: describeProvider(&modelv1.IssuerSpec{Name: "corp", Url: url, ClientId: "skep"})}}
	for _, tt := range []struct {
		issuer *modelv1.IssuerSpec
		same   bool
	}{
		{&modelv1.IssuerSpec{Name: "company", Url: url, ClientId: "skep", Device: true}, true},
		{&modelv1.IssuerSpec{Name: "corp", Url: "https://id.example.org", ClientId: "skep"}, false},
		{&modelv1.IssuerSpec{Name: "corp", Url: url, ClientId: "other"}, false},
		{&modelv1.IssuerSpec{Name: "corp", Url: url, ClientId: "skep", Trust: [][]byte{{1}}}, false},
	} {
		if err := r.checkProvider(describeProvider(tt.issuer)); (err == nil) != tt.same {
			t.Errorf("%v: got %v, want accepted %v", tt.issuer, err, tt.same)
		}
	}
}

func TestOnlyGivenOrListedScopesAreRequested(t *testing.T) {
	t.Parallel()
	provider := &oidc.Provider{Scopes: []string{"openid", "email", "phone"}}
	if got := scopes(&modelv1.IssuerSpec{}, provider); !slices.Equal(got, []string{"openid", "email"}) {
		t.Errorf("by default: got %q", got)
	}
	if got := scopes(&modelv1.IssuerSpec{Scopes: []string{"roles", "openid"}}, provider); !slices.Equal(got, []string{"openid", "roles"}) {
		t.Errorf("with --scope: got %q", got)
	}
}

func TestASecondIssuerNeedsItsOwnContext(t *testing.T) {
	t.Parallel()
	r := &request{issuer: "tv", previous: &contextstore.Login{Issuer: "corp", Provider: "a", Address: "root@m1"}}
	if err := r.checkProvider("b"); !strings.HasSuffix(hintOf(err), "ctl login --name NAME --issuer tv root@m1") {
		t.Errorf("got %v with the hint %q, want --name", err, hintOf(err))
	}
}

func TestAUserWithoutAHomeLearnsWhereContextsGo(t *testing.T) {
	t.Parallel()
	r := &request{name: "m1", store: contextstore.Open(func(string) string { return "" })}
	if err := r.chooseContext(id.New()); !strings.Contains(hintOf(err), "XDG_CONFIG_HOME") {
		t.Errorf("got %v with the hint %q, want XDG_CONFIG_HOME", err, hintOf(err))
	}
}
