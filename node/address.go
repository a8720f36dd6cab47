package node

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/floating"
	"github.com/skep-project/skep/internal/rpc"
)

// DefaultPort is the port of managers if none is configured.
const DefaultPort = 2377

// endpoint holds the address on which this node's manager listens and the address that it
// advertises to other nodes.
type endpoint struct {
	listen    string // host:port
	advertise string // host:port
}

// host returns the advertised address without its port.
func (e endpoint) host() string {
	h, _, err := net.SplitHostPort(e.advertise)
	if err != nil {
		return e.advertise
	}
	return h
}

// ipv4 returns host as an IPv4 address, or the zero address if it is none.
func (e endpoint) ipv4() netip.Addr {
	ip, err := netip.ParseAddr(e.host())
	if err != nil || !ip.Unmap().Is4() {
		return netip.Addr{}
	}
	return ip.Unmap()
}

// isIPv6 reports whether host is an IPv6 address.
func (e endpoint) isIPv6() bool {
	ip, err := netip.ParseAddr(e.host())
	return err == nil && !ip.Unmap().Is4()
}

// otherIPv4 returns an IPv4 address of the interface with an advertised IPv6 address. Hosts exchange the packets of
// containers over it if they do not encrypt them, or if one of them advertises an IPv4 address. via is the interface
// that had the advertised address when it was chosen. The result is the zero address if the advertised one is an IPv4
// address, or if there is none.
func (e endpoint) otherIPv4(from addresses, via string) netip.Addr {
	known, err := from.interfaces()
	if err != nil || !e.isIPv6() {
		return netip.Addr{}
	}
	ip, _ := netip.ParseAddr(e.host())
	all := known[cmp.Or(interfaceWith(known, e.host()), ip.Zone(), via)]
	if i := slices.IndexFunc(all, netip.Addr.Is4); i >= 0 {
		return all[i]
	}
	return netip.Addr{}
}

// addresses finds the addresses of this machine. Tests replace it.
type addresses interface {
	// interfaces returns the addresses of each interface that is up, without loopback and
	// link-local addresses.
	interfaces() (map[string][]netip.Addr, error)
}

// chooseEndpoint returns the endpoint for the operator's settings. listen and advertise
// may each be empty, an interface name, or a host with or without a port.
func chooseEndpoint(from addresses, listen, advertise string) (endpoint, error) {
	known, err := from.interfaces()
	if err != nil {
		return endpoint{}, fmt.Errorf("list this machine's addresses: %w", err)
	}
	lhost, lport, err := resolve(known, "listen-addr", listen, "0.0.0.0", DefaultPort)
	if err != nil {
		return endpoint{}, err
	}
	chosen := lhost
	if ip, err := netip.ParseAddr(lhost); err == nil && ip.IsUnspecified() {
		chosen = ""
	}
	if advertise == "" && chosen == "" {
		if chosen, err = singleAddress(known); err != nil {
			return endpoint{}, err
		}
	}
	ahost, aport, err := resolve(known, "advertise-addr", advertise, chosen, lport)
	if err != nil {
		return endpoint{}, err
	}
	if ip, err := netip.ParseAddr(ahost); err == nil && ip.IsUnspecified() {
		return endpoint{}, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "advertise-addr %q: others cannot reach an unspecified address", advertise),
			"name an address or an interface of this machine")
	}
	return endpoint{
		listen:    net.JoinHostPort(lhost, strconv.Itoa(lport)),
		advertise: net.JoinHostPort(ahost, strconv.Itoa(aport)),
	}, nil
}

// checkPort returns an error if another program listens at an address, often Docker at port 2377. A new manager would wait
// until the port is free.
func (n *Node) checkPort(address string) error {
	listener, err := n.cfg.Environment.listen(address)
	if errors.Is(err, unix.EADDRINUSE) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "another program of this machine, such as Docker, already listens at %s", address),
			"choose another port, for example: --listen-addr 0.0.0.0:2378")
	}
	if err != nil {
		return nil // the manager waits for an address that is missing
	}
	return listener.Close()
}

// joinEndpoint returns the endpoint of a node without --advertise-addr that has reached a manager from the
// address local. For an IPv6 address, it advertises an IPv4 address of the same interface if there is one,
// like the managers.
func joinEndpoint(from addresses, listen, local string) (endpoint, error) {
	at, err := chooseEndpoint(from, listen, local)
	if err != nil || at.listensOnlyOverIPv6() {
		return at, err
	}
	if other := at.otherIPv4(from, ""); other.IsValid() {
		return chooseEndpoint(from, listen, other.String())
	}
	return at, nil
}

// listensOnlyOverIPv6 reports whether others reach the manager of this node only at an IPv6 address. The
// unspecified addresses of both families accept IPv4, too.
func (e endpoint) listensOnlyOverIPv6() bool {
	host, _, _ := net.SplitHostPort(e.listen)
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().Is6() && !ip.IsUnspecified()
}

// interfaceOf returns the interface that has the advertised address, and "" if none of
// this machine has it.
func interfaceOf(from addresses, e endpoint) string {
	known, err := from.interfaces()
	if err != nil {
		return ""
	}
	return interfaceWith(known, e.host())
}

func interfaceWith(known map[string][]netip.Addr, host string) string {
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return ""
	}
	for _, name := range slices.Sorted(maps.Keys(known)) {
		if slices.Contains(known[name], ip.Unmap()) {
			return name
		}
	}
	return ""
}

// errAddressMissing means that this machine does not have its configured address now. The
// address may come back.
var errAddressMissing = errors.New("the address is missing on this machine")

// currentEndpoint returns the endpoint of a machine whose address may have changed since e. via is
// the interface that had the address. moved only follows an address within this interface
// and IP family, because another interface may belong to a less trusted network. If via
// is empty, the operator gave an address outside this machine, and e stays the same.
func currentEndpoint(from addresses, e endpoint, via string) (endpoint, error) {
	known, err := from.interfaces()
	if err != nil {
		return e, fmt.Errorf("list this machine's addresses: %w", err)
	}
	old, err := netip.ParseAddr(e.host())
	if via == "" || err != nil || interfaceWith(known, e.host()) != "" {
		return e, nil
	}
	i := slices.IndexFunc(known[via], func(a netip.Addr) bool { return a.Is4() == old.Unmap().Is4() })
	if i < 0 {
		return e, fmt.Errorf("address %s of interface %s: %w", old, via, errAddressMissing)
	}
	return e.withHost(known[via][i].String()), nil
}

// withHost returns e with another address of this machine. The listen address changes too
// if it was the same.
func (e endpoint) withHost(host string) endpoint {
	next := endpoint{listen: e.listen, advertise: host}
	if h, port, err := net.SplitHostPort(e.listen); err == nil && h == e.host() {
		next.listen = net.JoinHostPort(host, port)
	}
	if _, port, err := net.SplitHostPort(e.advertise); err == nil {
		next.advertise = net.JoinHostPort(host, port)
	}
	return next
}

// localAddress returns the address at which this machine reaches its own listener. Behind address
// translation the advertised address works only for other machines.
func (e endpoint) localAddress(from addresses) string {
	host, port, err := net.SplitHostPort(e.listen)
	if err != nil {
		return e.advertise
	}
	if ip, err := netip.ParseAddr(host); err == nil && !ip.IsUnspecified() {
		return e.listen
	}
	if interfaceOf(from, e) != "" {
		return net.JoinHostPort(e.host(), port) // managers record it as the node's address
	}
	if ip, err := netip.ParseAddr(e.host()); err == nil && ip.Is6() {
		return net.JoinHostPort("::1", port)
	}
	return net.JoinHostPort("127.0.0.1", port)
}

// resolve reads "", "eth0", "eth0:2377", "10.0.0.1", "10.0.0.1:2377" or "[::1]:2377".
func resolve(known map[string][]netip.Addr, what, said, host string, port int) (string, int, error) {
	if said == "" {
		return host, port, nil
	}
	name := said
	if h, p, err := net.SplitHostPort(said); err == nil {
		n, err := strconv.ParseUint(p, 10, 16)
		if err != nil || n == 0 {
			return "", 0, rpc.Errorf(errdefs.ErrInvalidArgument, "%s %q: port %q is not between 1 and 65535", what, said, p)
		}
		name, port = h, int(n)
	}
	name = strings.Trim(name, "[]")
	if ip, err := netip.ParseAddr(name); err == nil && !strings.ContainsAny(ip.Zone(), "[]") {
		return name, port, nil
	}
	addrs, ok := known[name]
	switch {
	case !ok:
		return "", 0, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%s %q: neither an IP address nor an interface that is up", what, said),
			"this machine has "+formatAddresses(known))
	case len(addrs) == 0:
		return "", 0, rpc.Errorf(errdefs.ErrInvalidArgument, "%s %q: the interface has no address", what, said)
	}
	return preferIPv4(addrs).String(), port, nil
}

// preferIPv4 returns the first IPv4 address, or the first address if there is none.
func preferIPv4(addrs []netip.Addr) netip.Addr {
	if i := slices.IndexFunc(addrs, netip.Addr.Is4); i >= 0 {
		return addrs[i]
	}
	return addrs[0]
}

// singleAddress returns the machine's single IPv4 address, or its single IPv6 address if it has no
// IPv4 address. It fails if there are several.
func singleAddress(known map[string][]netip.Addr) (string, error) {
	var four, six []netip.Addr
	for _, addrs := range known {
		for _, a := range addrs {
			if a.Is4() {
				four = append(four, a)
			} else {
				six = append(six, a)
			}
		}
	}
	switch {
	case len(four) == 1:
		return four[0].String(), nil
	case len(four) == 0 && len(six) == 1:
		return six[0].String(), nil
	case len(four)+len(six) == 0:
		return "127.0.0.1", nil
	}
	return "", rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "this machine has several addresses, and it is not clear which one other nodes can reach"),
		"choose one with --advertise-addr: "+formatAddresses(known))
}

// formatAddresses formats addresses with their interfaces in a fixed order.
func formatAddresses(known map[string][]netip.Addr) string {
	var out []string
	for name, addrs := range known {
		for _, a := range addrs {
			out = append(out, fmt.Sprintf("%s on %s", a, name))
		}
	}
	slices.Sort(out)
	if len(out) == 0 {
		return "no address except loopback"
	}
	return strings.Join(out, ", ")
}

// hostAddresses returns the addresses of the machine itself.
type hostAddresses struct{}

func (hostAddresses) interfaces() (map[string][]netip.Addr, error) {
	ifs, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	out := make(map[string][]netip.Addr)
	held, faults := floating.Held()
	for _, i := range ifs {
		if i.Flags&net.FlagUp == 0 || i.Flags&net.FlagLoopback != 0 {
			continue
		}
		addrs, err := i.Addrs()
		if err != nil {
			faults = errors.Join(faults, err)
			continue
		}
		for _, a := range addrs {
			p, err := netip.ParsePrefix(a.String())
			if err == nil && !p.Addr().IsLinkLocalUnicast() && !slices.Contains(held, p.Addr()) {
				out[i.Name] = append(out[i.Name], p.Addr().Unmap())
			}
		}
	}
	if len(out) == 0 {
		return out, faults
	}
	return out, nil
}
