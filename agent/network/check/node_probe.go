package check

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/state"
)

// maxProbedNodes limits the nodes to which ProbeNodes connects. It counts the others.
const maxProbedNodes = 64

// ProbeNodes connects from the host to one published TCP port at the address of each other node that is not silent. For these nodes,
// the host is a client on another machine. host is the path of its network namespace.
//
// ProbeNodes returns sentences for the parts that a check has not examined. A failed connection is not a fault, because the operator
// may have closed the port to this host in a firewall that only the other node knows.
func ProbeNodes(s *state.State, silent map[overlay.Number]overlay.Outage, host string) (unchecked []string) {
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(s.Peers)), func(n overlay.Number) bool {
		_, isSilent := silent[n]
		return isSilent
	})
	ports := openPorts(s)
	if len(nodes) == 0 || len(ports) == 0 {
		return nil
	}
	port, found := firstAnswering(host, loopback, ports)
	if !found {
		return []string{fmt.Sprintf("whether clients reach published ports at other nodes: port %d does not accept a connection from this host to itself either", ports[0])}
	}
	if more := len(nodes) - maxProbedNodes; more > 0 {
		nodes, unchecked = nodes[:maxProbedNodes], []string{fmt.Sprintf("whether clients reach published ports at %d further nodes", more)}
	}
	errs := make([]error, len(nodes))
	var running sync.WaitGroup
	for i, n := range nodes {
		running.Go(func() { errs[i] = connect(host, netip.AddrPortFrom(s.Peers[n], port), pings) })
	}
	running.Wait()
	failed := map[string][]string{} // error → names of nodes
	for i, err := range errs {
		if err != nil {
			failed[err.Error()] = append(failed[err.Error()], s.NodeName(nodes[i]))
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(failed)) {
		const format = `whether clients reach published port %d at %s: this host cannot connect to it there (%s); ` +
			`unless a firewall closes the port to this host on purpose, run "ctl network check" there`
		unchecked = append(unchecked, fmt.Sprintf(format, port, someOf(failed[reason]), reason))
	}
	return unchecked
}

// openPorts returns the TCP ports that all nodes publish for all clients, and that lead to a ready task, in ascending order.
func openPorts(s *state.State) []uint16 {
	ports := map[uint16]none{}
	for _, t := range s.Tasks.All() {
		if !t.Ready || !t.Published.IsValid() {
			continue
		}
		for _, p := range s.Services.Get(t.Service).Ports {
			if p.Protocol == "tcp" && p.Limit == nil {
				ports[p.Number] = none{}
			}
		}
	}
	return slices.Sorted(maps.Keys(ports))
}
