//go:build lab

package hosts

import (
	"net/netip"
	"sync"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/internal/testenv"
)

func TestLabsThatStartTogetherHaveTheirOwnNetworks(t *testing.T) {
	testenv.Need(t, testenv.Root)
	networks := make([]network, 12)
	var starting sync.WaitGroup
	for i := range networks {
		name, id := newNames()
		starting.Go(func() {
			var err error
			if networks[i], err = newNetwork(name, id, netip.Prefix{}, false); err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() {
				if err := netlink.LinkDel(networks[i].bridge); err != nil {
					t.Error(err)
				}
			})
		})
	}
	starting.Wait()
	seen := map[netip.Prefix]bool{}
	for _, n := range networks {
		if seen[n.subnet] {
			t.Errorf("two labs have the subnet %s", n.subnet)
		}
		seen[n.subnet] = true
	}
}
