//go:build lab

package hosts

import (
	"net/netip"
	"os"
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

func TestTheGatewayKeepsItsHardwareAddressWhileHostsComeAndGo(t *testing.T) {
	testenv.Need(t, testenv.Root)
	name, id := newNames()
	n, err := newNetwork(name, id, netip.Prefix{}, false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := netlink.LinkDel(n.bridge); err != nil {
			t.Error(err)
		}
	})
	address := func() string {
		link, err := netlink.LinkByName(id)
		if err != nil {
			t.Fatal(err)
		}
		return link.Attrs().HardwareAddr.String()
	}
	if err := n.connect(1, os.Getpid()); err != nil {
		t.Fatal(err)
	}
	before := address()
	if err := netlink.LinkDel(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: n.bridgeLink(1)}}); err != nil {
		t.Fatal(err)
	}
	if after := address(); after != before {
		t.Errorf("the bridge has the address %s after the loss of a host, want still %s", after, before)
	}
}
