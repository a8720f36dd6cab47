package login

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/cli/contextstore"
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
