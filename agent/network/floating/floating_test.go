package floating

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"sync"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A machine is a network namespace with a running Keeper.
type machine struct {
	*Keeper
	t      *testing.T
	kernel *netns.Namespace
	link   netlink.Link
	stop   func()
}

func start(t *testing.T, kernel *netns.Namespace, prepare func(*Keeper)) *machine {
	t.Helper()
	l, err := kernel.LinkByName("eth0")
	must(t, err)
	k := New(Config{Namespace: networktest.Path(kernel), Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
	prepare(k)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { k.Run(ctx) })
	t.Cleanup(running.Wait)
	return &machine{k, t, kernel, l, func() { cancel(); running.Wait() }}
}

func candidate(k *Keeper) {
	k.SetServed(addresses)
	k.SetRanks(map[netip.Addr]int{addresses[0]: 1, addresses[1]: 1})
}

func noCandidate(k *Keeper) { k.SetRanks(nil) }

// newPair returns the holder of both addresses and another candidate.
func newPair(t *testing.T) (lan *networktest.LAN, holder, standby *machine) {
	t.Helper()
	t.Parallel()
	lan = networktest.NewLAN(t)
	holder = start(t, lan.ConnectHost(1), candidate)
	holder.await(addresses)
	return lan, holder, start(t, lan.ConnectHost(2), candidate)
}

// has returns an error unless the kernel has exactly these floating addresses.
func (m *machine) has(want []netip.Addr) error {
	return withHost(m.cfg.Namespace, func(h *host) error {
		if got := h.status().Held; !slices.Equal(got, want) {
			return fmt.Errorf("the kernel has %v, want %v", got, want)
		}
		return nil
	})
}

// await waits until the Keeper reports these addresses, and the subnets of the LAN.
func (m *machine) await(want []netip.Addr) {
	m.t.Helper()
	networktest.Eventually(m.t, func() error {
		if _, got := m.current(); !slices.Equal(got.Held, want) || fmt.Sprint(got.Subnets) != "[10.99.0.0/24 fd99::/64]" {
			return fmt.Errorf("status %v, want %v", got, want)
		}
		return nil
	})
}

func TestAHolderWithoutACarrierLosesTheAddresses(t *testing.T) {
	lan, holder, standby := newPair(t)
	client, err := lan.Outside.LinkByName("eth0")
	must(t, err)
	for _, a := range addresses {
		must(t, lan.Outside.NeighSet(&netlink.Neigh{LinkIndex: client.Attrs().Index, State: netlink.NUD_STALE, IP: a.AsSlice(), HardwareAddr: holder.link.Attrs().HardwareAddr}))
	}
	port, err := lan.Bridge.LinkByName("p11")
	must(t, err)
	must(t, lan.Bridge.LinkSetDown(port))
	standby.await(addresses)
	networktest.Eventually(t, func() error { // the client sends nothing, so only announcements change its entries
		all, err := lan.Outside.NeighList(client.Attrs().Index, netlink.FAMILY_ALL)
		for _, a := range addresses {
			isUpdated := func(n netlink.Neigh) bool {
				return n.IP.Equal(a.AsSlice()) && slices.Equal(n.HardwareAddr, standby.link.Attrs().HardwareAddr)
			}
			if !slices.ContainsFunc(all, isUpdated) {
				return fmt.Errorf("the client does not send packets for %s to the new holder", a)
			}
		}
		return errors.Join(err, holder.has(nil))
	})
	must(t, lan.Bridge.LinkSetUp(port))
	holder.await(nil)
}

func TestAHandOverIsFinal(t *testing.T) {
	_, holder, standby := newPair(t)
	holder.HandOver(t.Context())
	candidate(holder.Keeper)
	standby.await(addresses)
	if in, _ := holder.current(); len(in.ranks) > 0 {
		t.Errorf("ranks %v, want none", in.ranks)
	}
	must(t, holder.has(nil))
}

func TestAddressesStayUntilTheirOwnDaemonDecides(t *testing.T) {
	_, holder, standby := newPair(t)
	holder.stop()
	all, err := holder.kernel.AddrList(holder.link, netlink.FAMILY_ALL)
	must(t, err)
	if slices.ContainsFunc(all, func(a netlink.Addr) bool { return IsFloating(a) && a.ValidLft <= lifetime }) {
		t.Error("the daemon has not renewed the addresses for its restart")
	}
	start(t, holder.kernel, noCandidate).await(nil) // the daemon of another swarm
	next := start(t, holder.kernel, func(k *Keeper) {
		k.Adopt()
		must(t, k.Report())
		if got := k.status.Held; !slices.Equal(got, addresses) {
			t.Errorf("the first status has %v, want %v", got, addresses)
		}
	})
	next.await(addresses)
	noCandidate(next.Keeper)
	standby.await(addresses)
	standby.stop()
	must(t, errors.Join(standby.Remove(), standby.has(nil), holder.has(nil)))
}

func TestAnAddressIsNoSourceOfTheHost(t *testing.T) {
	_, holder, _ := newPair(t)
	for _, a := range addresses {
		routes, err := holder.kernel.RouteGet(a.Next().AsSlice())
		if must(t, err); routes[0].Src.Equal(a.AsSlice()) {
			t.Errorf("the host connects to %s from %s", a.Next(), a)
		}
	}
}

func TestTheAddressesOfOtherProgramsStay(t *testing.T) {
	_, holder, standby := newPair(t)
	for _, a := range addresses { // as keepalived adds them
		must(t, standby.kernel.AddrAdd(standby.link, &netlink.Addr{IPNet: kernelAddress(a).IPNet, Flags: unix.IFA_F_NODAD}))
	}
	holder.await(nil)
	standby.stop()
	must(t, standby.Remove())
	for _, a := range addresses {
		for _, m := range []*machine{holder, standby} {
			if got, err := m.Probe(t.Context(), a); !slices.Equal(got, standby.link.Attrs().HardwareAddr) {
				t.Errorf("%s is at %q, %v; want %s", a, got, err, standby.link.Attrs().HardwareAddr)
			}
		}
	}
}

func TestAProbeFindsNoOwnerOfAFreeAddressAndFailsOutsideTheSubnets(t *testing.T) {
	_, holder, _ := newPair(t)
	for address, want := range map[string]error{"10.99.0.101": nil, "fd99::101": nil, "10.98.0.1": errNoLink, "fd98::1": errNoLink} {
		if got, err := holder.Probe(t.Context(), netip.MustParseAddr(address)); got != nil || !errors.Is(err, want) {
			t.Errorf("%s is at %q, %v; want no owner and %v", address, got, err, want)
		}
	}
}

// The test runs only the part of the script that deletes addresses.
func TestUninstallingDeletesOnlyFloatingAddresses(t *testing.T) {
	testenv.Need(t, "ip")
	script, err := os.ReadFile("../../../packaging/deb/prerm")
	must(t, err)
	_, holder, _ := newPair(t)
	holder.stop()
	commands := "ip address add fd99::7/128 dev eth0 noprefixroute valid_lft 60 preferred_lft 0\n" + // a lease of DHCPv6 at its end
		regexp.MustCompile(`(?ms)^ip -o address.*?^done$`).FindString(string(script)) + "\nip address show | grep fd99::7/"
	must(t, holder.kernel.Do(exec.CommandContext(t.Context(), "sh", "-ec", commands).Run))
	must(t, holder.has(nil))
}
