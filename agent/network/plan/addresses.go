package plan

import (
	"fmt"
	"strconv"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/state"
)

// A router accepts from another node only the addresses of the containers that the managers have placed there. The hardware
// address of a frame names its node, and WireGuard proves it.

// addSenders binds the hardware address of each peer to its WireGuard key, which only allows its tunnel address.
func (o *Objects) addSenders(s *state.State) {
	for n := range s.Peers {
		o.Router.Elements[Element{"senders", fmt.Sprintf("%s . %d", n.TunnelAddress(), n)}] = ""
	}
}

// addAddressCheck turns the check on. Only elements change, because a router can lose packets when its rules change.
func (o *Objects) addAddressCheck(s *state.State) {
	if s.ChecksAddresses {
		o.Router.Elements[Element{"checked_links", strconv.Quote(overlay.VXLANLink)}] = ""
	}
}

// addPlacement lets the node of a task use its addresses.
func (o *Objects) addPlacement(s *state.State, t state.Task) {
	if !s.ChecksAddresses {
		return
	}
	for _, a := range t.Attachments {
		o.Router.Elements[Element{"placed", a.Address.String() + " . " + t.Node.HardwareAddr().String()}] = ""
	}
}
