package check

import (
	"cmp"
	"fmt"
	"net/netip"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// An Observation contains the kernel's objects that a plan describes, as far as [Inspection.Compare] needs them.
type Observation struct {
	// Objects has only the routes, rules, neighbours and tunnels.
	plan.Objects
	// IPv6 has the same for IPv6 clients, and WantIPv6 the plan. Both are empty if the kernel does not
	// support them.
	IPv6, WantIPv6 plan.Objects
	HasRouter      bool
	// Links contains the links that are on, with their MTU. Only plan.HostLink is not in the router.
	Links    map[string]int
	Settings []Setting
	// Unrouted contains the aliases of floating addresses that the host does not route to its router, see [plan.Aliases].
	Unrouted []netip.Prefix
	// Address is the one at which other nodes reach the host, and StandIns are those of the plan.
	Address  netip.Addr
	StandIns plan.StandIns
	// RouterConnections and HostConnections are those that the kernel tracks in each namespace.
	RouterConnections, HostConnections Connections
	// The tables of the router and the host, and how they would be with the rules of the plan.
	RouterTables, WantRouterTables nftables.Tables
	HostTables, WantHostTables     nftables.Tables
	// Firewalls describes how the firewalls of other programs treat the packets of containers.
	Firewalls foreign.Report
	// Input is how published ports get the verdict of the input rules.
	Input      plan.InputMode
	Encryption localv1.LinkEncryption
	// Handshakes contains the last handshake with each peer; nil if the tunnel does not run.
	Handshakes map[wgtypes.Key]time.Time
	Traffic    map[wgtypes.Key]overlay.Traffic
	// PortTaken is true if the tunnel does not run and a process of the host uses its UDP port.
	PortTaken bool
	// Listeners contains the processes of the host that listen on a published port, in the order of their texts.
	Listeners []Listener
}

// A Setting is a value in /proc/sys/net of the router or the host.
type Setting struct {
	Where, Name string
	Want, Have  string
}

// Connections is the number of connections that the kernel tracks in a network namespace, and the number from which it drops
// new ones there. Both are 0 if it tracks none.
type Connections struct{ Tracked, Limit int }

// A Listener is a process of the host that listens on a published port.
type Listener struct {
	Process string // its name and id; empty if they are not known
	Port    state.NodePort
	Keeps   bool // the process gets the connections, because the port is that of a team
}

// String returns the fault in one sentence.
func (l Listener) String() string {
	if l.Keeps {
		return hostfault.KeptPort{Port: fmt.Sprintf("%d/%s", l.Port.Number, l.Port.Protocol)}.Sentence(cmp.Or(l.Process, "a process"))
	}
	return fmt.Sprintf("%s of this host listens on port %d/%s, but containers get the connections, because a service publishes the port: let one of them use another port",
		cmp.Or(l.Process, "a process"), l.Port.Number, l.Port.Protocol)
}

// withoutIPv6 returns why containers of this host cannot connect to an IPv6 address, "" if they can.
func (o *Observation) withoutIPv6(d destination) string {
	switch {
	case len(o.WantIPv6.Routes) == 0:
		return "the containers of this host have no IPv6 addresses: its kernel has no IPv6, or the packets between hosts are too small for it"
	case d.outside && o.WantIPv6.Host.Rules == "":
		return "this host has no IPv6 address"
	}
	return ""
}
