package check

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/containerip"
)

// maxTriedPorts limits the published ports among which a check looks for one that answers.
const maxTriedPorts = 2

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// AdmitRouterCommand returns the iptables command that lets the processes of a host exchange packets with its router. It does not
// let containers connect to the host.
func AdmitRouterCommand(ipv6 bool) string {
	program, addresses := "iptables", netip.PrefixFrom(plan.RouterAddress.Addr(), 24).Masked() // with the aliases
	if ipv6 {
		program, addresses = "ip6tables", containerip.ToIPv6Prefix(addresses)
	}
	return fmt.Sprintf("%s -I OUTPUT -d %s -j ACCEPT && %[1]s -I INPUT -i %[3]s -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT", program, addresses, plan.HostLink)
}

// ProbeHost adds the faults that the host's routes and the rules of other programs cause. host and router are the paths of these
// network namespaces. It does nothing if the kernel lacks objects of the plan, because those are the first cause.
func (i *Inspection) ProbeHost(ctx context.Context, host, router string) {
	if !i.hostIsComplete {
		return
	}
	if err := i.followRoutes(host); err != nil {
		i.uncheckedRoutes = append(i.uncheckedRoutes, "the routes of this host: "+err.Error())
	}
	if i.from != "" || !i.servesPorts() {
		return
	}
	addresses := []netip.Addr{loopback}
	if i.have.Address.IsValid() && hasAddress(host, i.have.Address) {
		addresses = append(addresses, i.have.Address)
	}
	i.probePorts(ctx, host, router, addresses...)
	if i.servesIPv6() && hasAddress(host, netip.IPv6Loopback()) {
		i.probePorts(ctx, host, router, netip.IPv6Loopback())
	}
}

func (i *Inspection) servesPorts() bool {
	return i.state.HasPorts() || len(i.state.FloatingPorts()) > 0
}

func (i *Inspection) servesIPv6() bool { return i.have.WantIPv6.Host.Rules != "" }

// hasAddress reports whether a process of the host can use an address.
func hasAddress(host string, a netip.Addr) bool {
	return netns.Do(host, func() error {
		c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a, 0)))
		if err != nil {
			return err
		}
		return c.Close()
	}) == nil
}

// probePorts connects from the host to its router as a process of the host does to a published port, see [plan.ProbedPort]. It reports the
// first address at which that fails. All addresses have the same family.
func (i *Inspection) probePorts(ctx context.Context, host, router string, addresses ...netip.Addr) {
	ipv6, target := addresses[0].Is6(), plan.RouterAddress.Addr()
	if ipv6 {
		target = containerip.ToIPv6(target)
	}
	listener, err := listen(ctx, router, netip.AddrPortFrom(target, plan.ProbeTarget))
	if err != nil {
		i.uncheckedRoutes = append(i.uncheckedRoutes, "whether processes of this host reach its published ports: "+err.Error())
		return
	}
	defer listener.Close()
	for _, a := range addresses {
		err := connect(host, netip.AddrPortFrom(a, plan.ProbedPort), pings)
		if err == nil {
			continue
		}
		if _, found := firstAnswering(host, a, i.want.ReadyTCPPorts()); found { // a firewall can admit only the published ports
			continue
		}
		i.faults = append(i.faults, fault{text: describeFailedProbe(a, target, err), outside: true, ipv6: ipv6})
		return
	}
}

// describeFailedProbe returns the fault of an address at which the probe fails. The loopback address is probed first, so at any
// other address the firewall is known to admit the router.
func describeFailedProbe(at, router netip.Addr, err error) string {
	text := fmt.Sprintf("processes of this host cannot connect to published ports at %s (%v): ", at, err)
	if !at.IsLoopback() {
		return text + "the loopback address works, so look for a firewall rule or a routing rule for this address, such as that of wg-quick for its tunnel"
	}
	const format = `a firewall rule of the host refuses the packets to or from the router %s; with iptables, admit them with "%s"`
	return text + fmt.Sprintf(format, router, AdmitRouterCommand(at.Is6()))
}

// firstAnswering returns the first of some TCP ports that the host reaches at an address.
func firstAnswering(host string, a netip.Addr, ports []uint16) (port uint16, found bool) {
	for _, port := range ports[:min(len(ports), maxTriedPorts)] {
		if connect(host, netip.AddrPortFrom(a, port), 1) == nil {
			return port, true
		}
	}
	return 0, false
}

// listen opens a TCP port in a namespace. The kernel completes connections, so nothing needs to accept them. Several checks can
// have the port at the same time.
func listen(ctx context.Context, namespace string, at netip.AddrPort) (l net.Listener, err error) {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
		return errors.Join(failed, err)
	}}
	err = netns.Do(namespace, func() (err error) {
		l, err = config.Listen(ctx, "tcp", at.String())
		return err
	})
	return l, err
}

// connect returns nil when one of some attempts to connect from a namespace has got an answer.
func connect(namespace string, to netip.AddrPort, attempts int) error {
	return netns.Do(namespace, func() (err error) {
		for range attempts {
			if err = connectOnce(to); err == nil {
				break
			}
		}
		return err
	})
}

// connectOnce begins a TCP connection, and resets it instead of sending the last packet of the handshake. So the program that listens
// normally sees no connection, and cannot count it against the client.
//
// It does not use package net, which never sees a connection to port 0 as open, because the kernel does not tell the peer of such a socket.
func connectOnce(to netip.AddrPort) error {
	family, address := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())})
	if to.Addr().Is4() {
		family, address = unix.AF_INET, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}
	}
	descriptor, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer os.NewFile(uintptr(descriptor), "probe").Close()
	timeout := unix.NsecToTimeval(pingTimeout.Nanoseconds())
	if err := errors.Join(
		unix.SetsockoptTimeval(descriptor, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &timeout),
		unix.SetsockoptInt(descriptor, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 1),                 // delays that packet by 200 ms
		unix.SetsockoptLinger(descriptor, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}), // Close sends a reset
	); err != nil {
		return err
	}
	for {
		switch err := unix.Connect(descriptor, address); {
		case errors.Is(err, unix.EINTR): // the next call waits for the same attempt
		case errors.Is(err, unix.EINPROGRESS), errors.Is(err, unix.EALREADY):
			return errors.New("no answer")
		default:
			return err
		}
	}
}
