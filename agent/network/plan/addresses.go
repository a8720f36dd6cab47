package plan

import (
	"fmt"
	"math/bits"
	"strconv"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/state"
)

// A router accepts from another node only the addresses of the containers that the managers have placed there. The hardware
// address of a frame names its node, and WireGuard proves it.

// addSenders binds the hardware address of each peer to its WireGuard key, which only allows its tunnel address.
//
// The chain check_sender copies the end of the hardware address into the mark. Only newer versions of nft convert the byte order
// for that, so the set has the node's number in both orders. The wrong one cannot match: the chain requires two zero bytes first.
func (o *Objects) addSenders(s *state.State) {
	for n := range s.Peers {
		for _, mark := range []uint32{uint32(n), bits.ReverseBytes32(uint32(n))} {
			o.Router.Elements[Element{"senders", fmt.Sprintf("%s . %d", n.TunnelAddress(), mark)}] = ""
		}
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
