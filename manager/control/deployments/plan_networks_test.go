package deployments

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestANetworkDiffersOnlyInSettingsThatHaveAnEffect(t *testing.T) {
	t.Parallel()
	have := &modelv1.NetworkSpec{Subnets: []string{"10.1.0.0/24"}, Options: map[string]string{"metadata": "allow"}}
	for name, tt := range map[string]struct {
		want   *modelv1.NetworkSpec
		change bool
	}{
		"the same":             {&modelv1.NetworkSpec{Options: map[string]string{"metadata": "allow", "encrypted": "true"}}, false},
		"internal":             {&modelv1.NetworkSpec{Internal: true, Options: have.GetOptions()}, true},
		"IPv6":                 {&modelv1.NetworkSpec{Ipv6: true, Options: have.GetOptions()}, true},
		"subnet":               {&modelv1.NetworkSpec{Subnets: []string{"10.2.0.0/24"}, Options: have.GetOptions()}, true},
		"no metadata services": {&modelv1.NetworkSpec{}, true},
	} {
		if got := changesNetwork(have, tt.want); got != tt.change {
			t.Errorf("%s: %v, want %v", name, got, tt.change)
		}
	}
}
