package nodefault_test

import (
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/nodefault"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnAddressThatUfwDoesNotKnowHoldsTheLevel(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		firewall, address string
		unannounced       bool
		want              int
	}{{"ufw", "192.0.2.9", true, 1}, {"ufw", "192.0.2.9", false, 0}, {"ufw", "192.0.2.1", true, 0}, {"ufw", "2001:db8::9", true, 0}, {"nftables", "192.0.2.9", true, 0}} {
		c := &modelv1.Cluster{FeatureLevel: featurelevel.Floor, FloatingAddresses: []*modelv1.FloatingAddress{{Address: tt.address, Unannounced: tt.unannounced}}}
		d := &modelv1.NodeDescription{FeatureLevel: featurelevel.Seventh, InputFirewall: tt.firewall, Addresses: []string{"192.0.2.1"}}
		if got := nodefault.LevelObstacles(c, d); len(got) != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}
