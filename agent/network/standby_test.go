package network

import (
	"fmt"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (h *host) awaitStandby(want bool, when string) {
	h.t.Helper()
	networktest.Eventually(h.t, func() error {
		result := make(chan bool, 1)
		h.manager.checks <- func() { result <- h.manager.isOnStandby() }
		if got := <-result; got != want {
			return fmt.Errorf("%s: standby is %v, want %v", when, got, want)
		}
		return nil
	})
}

func TestARouterIsOnStandbyOnlyWithoutNetworksAndWhileItsNeighborAnswers(t *testing.T) {
	w := newWire(t)
	swarm, h1, h2 := networktest.NewSwarm("10.99.0.11", "10.99.0.12"), w.host(1), w.host(2)
	swarm.Encryption = modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
	set := func(index uint64, networks ...*dispatchv1.Network) {
		for h, neighbor := range map[*host]uint32{h1: 2, h2: 1} {
			s := swarm.StateOf(h.node)
			s.Networks, s.DataPath.Neighbors = networks, []uint32{neighbor}
			h.manager.SetState(s, index)
		}
	}
	set(1)
	h1.awaitStandby(true, "with only a neighbor")
	set(2, swarm.Network("web", "10.0.1.0/24"))
	h1.awaitStandby(false, "with a network")
	set(3)
	h1.awaitStandby(true, "after the network has ended")
	h2.shell("nft 'table ip wall { chain incoming { type filter hook input priority 0; policy drop; }; }'")
	h1.awaitStandby(false, "with a silent neighbor")
}
