//go:build lab

package sick

import (
	"fmt"
	"net/netip"
	"testing"
	"time"
)

// Without encryption, the peers do not follow the sender of a packet, so they need the new address from the managers.
func TestAWorkerThatGetsANewAddressServesThere(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, setup{replicas: 1})
	s.ctl("swarm update --data-path-encryption off")
	s.ctl("service update --constraint-add node.hostname==" + s.sick.Name() + " web")
	address := s.sick.Address().As4()
	address[3] += 100
	next := netip.AddrFrom4(address)
	_, err := s.sick.Run(s.Context(), fmt.Sprintf("busybox ip addr flush dev eth0 && busybox ip addr add %s/24 dev eth0", next))
	s.must(err)
	s.within("the managers have the address", time.Now(), recoveryLimit, func() error {
		return s.prints("ctl node inspect --format '{{.Status.Addr}}' "+s.sick.Name(), next.String())
	})
	s.within("the service serves", time.Now(), recoveryLimit, func() error { return s.serves(s.Others(s.sick)) })
}
