package router

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/check"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
)

// A RoutingProblem is a route or rule of the host that cuts off published ports or containers, and that the daemon cannot work around.
type RoutingProblem struct {
	// Message says in one sentence what does not work, and why.
	Message string
	// Command corrects the problem until the next boot. Empty: there is none.
	Command string
}

// RoutingProblems returns the problems of the host whose network namespace the calling thread is in. It needs root, but no daemon and
// no router. It changes nothing, and sends one packet on the loopback link. With an error, it also returns the problems that it has found.
func RoutingProblems(ctx context.Context) ([]RoutingProblem, error) {
	host, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	defer host.Close()
	rules, rulesErr := readHostRules()
	addresses, addressesErr := check.HostAddresses(host)
	if err := errors.Join(rulesErr, addressesErr); err != nil {
		return nil, err
	}
	wayOut, wayOutErr := wayOutProblems(host, rules)
	firewall, firewallErr := outputProblems()
	return slices.Concat(standInProblems(ctx, rules, addresses), copyProblems(rules, addresses), wayOut, firewall), errors.Join(wayOutErr, firewallErr)
}

// standInProblems reports a kernel that refuses the rules for stand-ins, if the host needs them.
func standInProblems(ctx context.Context, rules []hostRule, addresses []netip.Addr) []RoutingProblem {
	if standIns, _ := plan.ChooseStandIns(rulesToCopy(rules), addresses); len(standIns) == 0 {
		return nil
	}
	if err := tryStandIns(ctx); err != nil {
		const format = "the answers of published ports cannot follow the routing rules that select an address of this host, " +
			"because the kernel does not let Skep change packets, as in an unprivileged container (%v)"
		return []RoutingProblem{{Message: fmt.Sprintf(format, err)}}
	}
	return nil
}

// copyProblems reports each address whose first rule has no copy with the same effect. The cure is a plain rule before it.
func copyProblems(rules []hostRule, addresses []netip.Addr) (problems []RoutingProblem) {
	for _, address := range addresses {
		first := slices.IndexFunc(rules, func(r hostRule) bool { return r.Source.Contains(address) && r.canSelectOwnPackets() })
		if first < 0 {
			continue
		}
		rule, later := rules[first], rules[first+1:]
		hidesCopy := func(r hostRule) bool { return r.Priority == rule.Priority && r.selectsAll(rule.family) }
		table, cause := rule.table, ""
		switch {
		case rule.selectsMore || rule.table == 0:
			continue
		case rule.inverted:
			table, cause = firstTable(later, address, rule.family), `begins with "not from"`
		case slices.ContainsFunc(later, hidesCopy):
			cause = "shares its priority with a rule for all packets"
		default:
			continue
		}
		problems = append(problems, RoutingProblem{
			Message: fmt.Sprintf("published ports at %s can answer through the wrong link, because routing rule %d %s", address, rule.Priority, cause),
			Command: addRuleCommand(max(rule.Priority, 1)-1, address, table),
		})
	}
	return problems
}

// selectsAll reports whether the rule applies to all packets of a family.
func (r hostRule) selectsAll(family int) bool {
	hasSelector := r.Source.IsValid() || r.link != "" || r.selectsMore
	return r.family == family && !hasSelector
}

// firstTable returns the table of the first rule for all packets from an address, or else the main table.
func firstTable(rules []hostRule, address netip.Addr, family int) uint32 {
	for _, r := range rules {
		selectsAddress := r.needsCopy() && !r.selectsMore && r.Source.Contains(address)
		if r.table != 0 && (selectsAddress || r.selectsAll(family)) {
			return r.table
		}
	}
	return unix.RT_TABLE_MAIN
}

// wayOutProblems reports a host whose IPv4 default route only its own processes can use.
func wayOutProblems(host *netlink.Handle, rules []hostRule) ([]RoutingProblem, error) {
	routes, err := netns.List(func() ([]netlink.Route, error) {
		return host.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Type: unix.RTN_UNICAST}, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_TYPE)
	})
	if err != nil {
		return nil, fmt.Errorf("list the host's routes: %w", err)
	}
	leadsOut := map[uint32]bool{}
	for _, r := range routes {
		if prefixOf(r.Dst).Contains(check.Elsewhere) {
			leadsOut[uint32(r.Table)] = true
		}
	}
	router := plan.RouterAddress.Addr()
	var problems []RoutingProblem
	for _, r := range rules {
		selectsOtherSource := r.Source.IsValid() && !r.Source.Contains(router) && !r.inverted
		switch {
		case r.family != unix.AF_INET || !leadsOut[r.table] || selectsOtherSource:
		case r.link == "" || r.link == plan.HostLink || r.inverted:
			return nil, nil
		case r.link == "lo" && problems == nil:
			problems = []RoutingProblem{{
				Message: fmt.Sprintf("containers cannot reach the outside, because routing rule %d gives the default route only to the host's own processes", r.Priority),
				Command: addRuleCommand(r.Priority, router, r.table),
			}}
		}
	}
	return problems, nil
}

func addRuleCommand(priority uint32, source netip.Addr, table uint32) string {
	program, name := "ip", strconv.FormatUint(uint64(table), 10)
	if source.Is6() {
		program = "ip -6"
	}
	if table == unix.RT_TABLE_MAIN {
		name = "main"
	}
	return fmt.Sprintf("%s rule add priority %d from %s lookup %s", program, priority, source, name)
}

// outputProblems reports a firewall that refuses the host's packets to the router, as that of Oracle Cloud's images does for all
// link-local addresses. It sends a SYN from 127.0.0.1 to the router's address on the loopback link. That is how output rules see a
// connection to a published port of localhost. The socket is a raw one, because only that gets an error for a dropped packet.
func outputProblems() ([]RoutingProblem, error) {
	from, to := netip.AddrFrom4([4]byte{127, 0, 0, 1}), plan.RouterAddress.Addr()
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_TCP)
	if err != nil {
		return nil, fmt.Errorf("try the host's output rules: %w", err)
	}
	err = errors.Join(unix.BindToDevice(socket, "lo"), unix.Bind(socket, &unix.SockaddrInet4{Addr: from.As4()}))
	var sendErr error
	if err == nil {
		sendErr = unix.Sendto(socket, synToDiscardPort(from, to), 0, &unix.SockaddrInet4{Addr: to.As4()})
	}
	if errors.Is(sendErr, unix.EPERM) {
		const format = "processes of this host cannot connect to its published ports, and containers cannot connect to the host, " +
			"because an output rule of the firewall refuses packets to %s"
		return []RoutingProblem{{Message: fmt.Sprintf(format, to), Command: check.AdmitRouterCommand(false)}}, unix.Close(socket)
	}
	if err := errors.Join(err, sendErr, unix.Close(socket)); err != nil {
		return nil, fmt.Errorf("try the host's output rules: %w", err)
	}
	return nil, nil
}

// synToDiscardPort returns the TCP header that opens a connection to port 9.
func synToDiscardPort(from, to netip.Addr) []byte {
	const size, sourcePort, discardPort, syn = 20, 49152, 9, 0x02
	header := make([]byte, size)
	binary.BigEndian.PutUint16(header[0:], sourcePort)
	binary.BigEndian.PutUint16(header[2:], discardPort)
	header[12], header[13] = size/4<<4, syn
	sum := uint32(unix.IPPROTO_TCP + size)
	for pair := range slices.Chunk(slices.Concat(from.AsSlice(), to.AsSlice(), header), 2) {
		sum += uint32(binary.BigEndian.Uint16(pair))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(header[16:], ^uint16(sum))
	return header
}
