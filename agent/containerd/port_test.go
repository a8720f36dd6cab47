package containerd_test

import (
	"errors"
	"net"
	"net/netip"
	"os"
	osexec "os/exec"
	"path/filepath"
	"testing"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestDialReachesOnlyTheLoopbackOfARunningContainer(t *testing.T) {
	th := newTestHost(t)
	listen := func(namespace, network, address string) uint16 {
		var l net.Listener
		th.must(netns.Do(namespace, func() (err error) { l, err = net.Listen(network, address); return err }))
		t.Cleanup(func() { l.Close() })
		return netip.MustParseAddrPort(l.Addr().String()).Port()
	}
	dial := func(what string, c exec.Controller, port uint16, want error) {
		conn, err := c.Dial(t.Context(), port)
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", what, err, want)
		}
		if err == nil {
			conn.Close()
		}
	}
	tmpl := shell("exec sleep 1d")
	tmpl.Networks = []*modelv1.NetworkMembership{{Network: id.New().Bytes()}}
	spec, own := th.start(tmpl)
	_, shared := th.start(shell("exec sleep 1d"))
	inside, ofHost := filepath.Join(th.network.dir, spec.Task.String()), listen(netns.Current, "tcp4", "127.0.0.1:0")
	dial("IPv4", own, listen(inside, "tcp4", "127.0.0.1:80"), nil)
	dial("IPv6", own, listen(inside, "tcp6", "[::1]:81"), nil)
	dial("a port of the host", own, ofHost, exec.ErrNoConnection)
	dial("in the host's network", shared, ofHost, nil)
	th.must(netns.Do(inside, func() error {
		return os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", []byte("50000 50000"), 0o600)
	}))
	dial("a closed port that is also the source port", own, 50000, exec.ErrNoConnection)
	listen(inside, "tcp", ":50000") // the attempt has left the port free
	th.must(errors.Join(own.Remove(t.Context()), shared.Remove(t.Context())))
	dial("after the end", own, 80, exec.ErrGone)
	dial("after the end, in the host's network", shared, ofHost, exec.ErrGone)
}

func TestDialAddressReachesOnlyTheAddressToWhichPublishedPortsLead(t *testing.T) {
	th := newTestHost(t)
	spec, c := th.start(networked(shell("exec sleep 1d")))
	inside := filepath.Join(th.network.dir, spec.Task.String())
	ns, err := netns.Open(inside)
	th.must(err)
	defer ns.Close()
	th.must(errors.Join(
		ns.Activate("lo", netip.MustParsePrefix("10.1.0.2/32")), ns.Activate("lo", netip.MustParsePrefix("10.2.0.2/32")),
		ns.ActivateIPv6("lo", netip.MustParsePrefix("fd00::2/128"))))
	th.must(netns.Do(inside, osexec.CommandContext(t.Context(), "ip", "route", "add", "default", "dev", "lo", "src", "10.2.0.2").Run))
	_, shared := th.start(shell("exec sleep 1d"))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	th.must(err)
	defer l.Close()
	if _, err := shared.DialAddress(t.Context(), netip.MustParseAddrPort(l.Addr().String()).Port()); !errors.Is(err, exec.ErrNoAddress) {
		t.Errorf("in the host's network: got %v, want %v", err, exec.ErrNoAddress)
	}
	for address, want := range map[string]error{
		"0.0.0.0:80": nil, "10.1.0.2:81": exec.ErrNoConnection, "10.2.0.2:82": nil, "[fd00::2]:83": exec.ErrNoConnection,
		"127.0.0.1:84": exec.ErrNoConnection, "[::1]:85": exec.ErrNoConnection,
	} {
		var l net.Listener
		th.must(netns.Do(inside, func() (err error) { l, err = net.Listen("tcp", address); return err }))
		conn, err := c.DialAddress(t.Context(), netip.MustParseAddrPort(address).Port())
		if !errors.Is(err, want) {
			t.Errorf("a server at %s: got %v, want %v", address, err, want)
		}
		if l.Close(); err == nil {
			conn.Close()
		}
	}
}
