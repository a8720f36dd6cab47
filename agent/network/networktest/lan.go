package networktest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/internal/testenv"
)

// Outside is the address of a machine that belongs to no swarm, and the gateway of all hosts.
const Outside = "10.99.0.200"

// A LAN connects hosts by a bridge. Every host is a network namespace, so nothing leaves this machine.
type LAN struct {
	t      testing.TB
	Bridge *netns.Namespace // has the link "br0", and "pN" to the machine with the address 10.99.0.N
	// Outside is a machine that belongs to no swarm.
	Outside *netns.Namespace
}

// NeedKernel skips a test without root or without the program nft.
func NeedKernel(t testing.TB) {
	t.Helper()
	testenv.Need(t, testenv.Root, "nft")
}

// NewLAN returns a LAN without hosts, or skips the test as NeedKernel does.
func NewLAN(t testing.TB) *LAN {
	t.Helper()
	NeedKernel(t)
	l := &LAN{t: t, Bridge: NewNamespace(t)}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = "br0"
	must(t, l.Bridge.LinkAdd(&netlink.Bridge{LinkAttrs: attrs}))
	must(t, l.Bridge.Activate("br0", netip.Prefix{}))
	l.Outside = l.Connect(200)
	return l
}

// Connect returns a new namespace with the addresses 10.99.0.last and fd99::last, with the same decimal
// digits.
func (l *LAN) Connect(last byte) *netns.Namespace {
	l.t.Helper()
	k := NewNamespace(l.t)
	master, err := l.Bridge.LinkByName("br0")
	must(l.t, err)
	port := netlink.NewVeth(netlink.NewLinkAttrs())
	port.Name, port.MasterIndex = fmt.Sprintf("p%d", last), master.Attrs().Index
	port.PeerName, port.PeerNamespace = "eth0", k.FD()
	must(l.t, l.Bridge.LinkAdd(port))
	must(l.t, l.Bridge.Activate(port.Name, netip.Prefix{}))
	must(l.t, k.Activate("eth0", netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 99, 0, last}), 24)))
	must(l.t, k.ActivateIPv6("eth0", netip.MustParsePrefix(fmt.Sprintf("fd99::%d/64", last))))
	return k
}

// ConnectHost returns a new namespace for the host of a node, with the address 10.99.0.(10+node) and a default route.
func (l *LAN) ConnectHost(node uint32) *netns.Namespace {
	l.t.Helper()
	n := l.Connect(byte(10 + node))
	link, err := n.LinkByName("eth0")
	must(l.t, err)
	must(l.t, n.RouteAdd(&netlink.Route{Gw: netip.MustParseAddr(Outside).AsSlice(), LinkIndex: link.Attrs().Index}))
	return n
}

// NewNamespace returns a new network namespace. It ends with the test.
func NewNamespace(t testing.TB) *netns.Namespace {
	t.Helper()
	var f *os.File
	must(t, netns.DoNew(func() (err error) {
		f, err = os.Open(netns.Current)
		return err
	}))
	t.Cleanup(func() { f.Close() })
	k, err := netns.Open(fmt.Sprintf("/proc/self/fd/%d", f.Fd()))
	must(t, err)
	t.Cleanup(k.Close)
	must(t, k.Activate("lo", netip.Prefix{}))
	return k
}

// Path returns a path that refers to a namespace while it is open.
func Path(n *netns.Namespace) string { return fmt.Sprintf("/proc/self/fd/%d", n.FD()) }

// Nft executes nft commands in the thread's namespace, as another program of a host does.
func Nft(ctx context.Context, commands string) error {
	cmd := exec.CommandContext(ctx, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(commands)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("nft: %w: %s", err, out)
	}
	return nil
}

// Untouched returns an error if a host of a LAN has an object or a setting of a router, or a file in its run directory.
func Untouched(ctx context.Context, host *netns.Namespace, runDir string) error {
	links, err := netns.List(host.LinkList)
	if err != nil || len(links) != 2 {
		return fmt.Errorf("%d links, %w; want lo and eth0", len(links), err)
	}
	return errors.Join(host.Do(func() error {
		if value, err := netns.Sysctl("ipv4/conf/eth0/forwarding"); value != "0" {
			return fmt.Errorf("forwarding on eth0: %q, %w; want 0", value, err)
		}
		if value, err := netns.Sysctl("ipv6/conf/all/forwarding"); value != "0" {
			return fmt.Errorf("forwarding of IPv6: %q, %w; want 0", value, err)
		}
		if filters, err := netlink.FilterList(links[0], netlink.HANDLE_MIN_EGRESS); err != nil || len(filters) > 0 {
			return fmt.Errorf("%d filters on %s, %w; want none", len(filters), links[0].Attrs().Name, err)
		}
		for _, family := range []string{"ip", "ip6"} {
			if err := Nft(ctx, "list table "+family+" skep"); err == nil {
				return fmt.Errorf("table %s skep exists", family)
			}
		}
		return nil
	}), NoFiles(runDir))
}

// NoFiles returns an error if a directory contains more than other directories.
func NoFiles(dir string) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			err = fmt.Errorf("%s exists", path)
		}
		return err
	})
}

// LastRule is a firewall whose chain has the policy accept, and whose last rule refuses all new connections that the host
// would forward.
const LastRule = `
table inet filter {
	chain forward {
		type filter hook forward priority filter + 10; policy accept;
		ct state { established, related } accept
		ct status dnat accept
		ct state invalid drop
		reject with icmpx type admin-prohibited
	}
}`
