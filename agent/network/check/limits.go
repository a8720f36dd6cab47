package check

import (
	"net/netip"
	"strings"

	"github.com/skep-project/skep/agent/network/state"
)

// limitRefusal returns why containers do not reach ref if it is a limited port, such as ":5432", and otherwise "".
func limitRefusal(s *state.State, ref string) string {
	i := strings.LastIndexByte(ref, ':')
	if _, err := netip.ParseAddr(ref); i < 0 || err == nil { // an IPv6 address can end like a port
		return ""
	}
	port, invalid := parsePort(ref[i+1:])
	address, _ := netip.ParseAddr(withoutBrackets(ref[:i])) // zero for the addresses of this node
	at := state.FloatingPort{Address: address, NodePort: port}
	if _, isHostPort := s.FloatingPorts()[at]; !isHostPort {
		at.Address = netip.Addr{}
	}
	if invalid != "" || s.Limits()[at] == nil {
		return ""
	}
	return "the port is limited with from=, which never admits containers: connect both services to one network, and use the name of the service"
}
