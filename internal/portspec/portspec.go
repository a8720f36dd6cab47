// Package portspec has the rules for published ports that need no state: their limits, the ports that the swarm itself uses,
// and the combinations that cannot work.
//
// Package manager/control chooses and claims ports.
package portspec

import (
	"strconv"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Port is a port of a node.
type Port struct {
	Number uint32
	UDP    bool
}

// Of returns the port of the node that p publishes.
func Of(p *modelv1.PublishedPort) Port {
	return Port{Number: p.GetPublished(), UDP: p.GetProtocol() == modelv1.PortProtocol_PORT_PROTOCOL_UDP}
}

// String formats the port for users, for example "8080" or "53/udp".
func (p Port) String() string {
	text := strconv.FormatUint(uint64(p.Number), 10)
	if p.UDP {
		text += "/udp"
	}
	return text
}
