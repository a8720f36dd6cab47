package stackspec_test

import (
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-project/skep/cli/stack/stackspec"
)

func TestOnlyServicesOfActiveProfilesAreDeployed(t *testing.T) {
	t.Parallel()
	p := web(func(s *types.ServiceConfig) { s.Secrets = []types.ServiceSecretConfig{{Source: "both"}} })
	dbg := types.ServiceConfig{Name: "dbg"}
	dbg.Image, dbg.Profiles = "redis", []string{"debug", "test"}
	dbg.Secrets, dbg.Configs = []types.ServiceSecretConfig{{Source: "both"}, {Source: "key"}}, []types.ServiceConfigObjConfig{{Source: "page"}}
	p.Services["dbg"] = dbg
	p.Secrets, p.Configs = types.Secrets{"both": {Content: "x"}, "key": {Content: "x"}, "unused": {Content: "x"}}, types.Configs{"page": {Content: "x"}}
	const all, without = "shop_dbg shop_web shop_both shop_key shop_unused shop_page", "shop_web shop_both shop_unused"
	for _, tt := range []struct{ profiles, ignore, want string }{
		{"", "", without}, {"other", "", without}, {"debug", "", all}, {"other, test", "", all}, {"*", "", all}, {"", "services.dbg.profiles", all},
	} {
		got := stackspec.Translate(p, stackspec.Options{Stack: "shop", Ignore: []string{tt.ignore},
			LookupEnv: func(name string) (string, bool) { return tt.profiles, name == "COMPOSE_PROFILES" }})
		var names []string
		for _, s := range got.Services {
			names = append(names, s.Spec.GetName())
		}
		for _, f := range got.Files {
			names = append(names, f.Spec.GetName())
		}
		if strings.Join(names, " ") != tt.want || len(got.Faults) > 0 {
			t.Errorf("%+v: objects %q, faults %v", tt, names, got.Faults)
		}
		warned := len(got.Warnings) == 1 && got.Warnings[0].Text == "the service is left out; to deploy it, set COMPOSE_PROFILES=debug"
		if leftOut := tt.want == without; warned != leftOut || (strings.Join(got.Inactive, " ") == "shop_dbg") != leftOut {
			t.Errorf("%+v: warnings %v, inactive services %q", tt, got.Warnings, got.Inactive)
		}
	}
}
