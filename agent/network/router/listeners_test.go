package router

import (
	"net/netip"
	"testing"

	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
)

func TestALoopbackPortCompetesOnlyWithSocketsOnLoopback(t *testing.T) {
	t.Parallel()
	port := state.NodePort{Protocol: "tcp", Number: 9000}
	rules := plan.Ruleset{Elements: map[plan.Element]string{{Set: "loopback_ports", Key: port.String()}: ""}}
	for address, want := range map[string]bool{"127.0.0.1": true, "::1": true, "0.0.0.0": true, "192.0.2.1": false} {
		if got := (socket{NodePort: port, address: netip.MustParseAddr(address)}).competesWith(rules); got != want {
			t.Errorf("a socket at %s competes: %v, want %v", address, got, want)
		}
	}
}
