package nodefault

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/networkspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The faults of the data path, which carries the packets of containers between nodes.
const (
	Unreachable     Code = "unreachable"
	PeerUnreachable Code = "peer_unreachable"
)

// openDataPath is the usual repair. A row does not know the port of the swarm.
const openDataPath = "check that the firewalls pass the UDP port of the data path in both directions; it is 51820 by default"

var dataPathRows = []*Row{
	{
		Code: Unreachable, Severity: Critical, Name: "unreachable",
		Meaning: "The node sends heartbeats, but most other nodes cannot reach it on the data path, or only with small packets.",
		Effect:  LastChoiceWithNetworks, Refusal: Refusal{"is unreachable for other nodes", "are unreachable for other nodes"},
		applies: func(in Input) bool { return IsUnreachable(in.Node) },
		describe: func(in Input) Details {
			fault, repair := in.status().GetDataPathFault(), openDataPath
			if fault.GetCause() != "" {
				repair = `stop that program, or choose another port for all hosts with "ctl swarm update --data-path-port PORT"`
			}
			const effect = "its tasks that need other nodes are replaced after a minute if another node can take them; tasks with data, exclusive ones and jobs stay"
			return dataPathDetails(fault, unreachableText(fault), repair, effect)
		},
		condition: func(n *modelv1.Node) Condition {
			fault := n.GetStatus().GetDataPathFault()
			return Condition{Type: "Unreachable", Name: "unreachable", Message: unreachableText(fault), Since: fault.GetSince()}
		},
	},
	{
		Code: PeerUnreachable, Severity: Critical, Name: "peer unreachable",
		Meaning: "The node cannot exchange packets, or large packets, with another node on the data path, and Skep cannot tell which of the two is at fault.",
		Effect:  SecondChoiceWithNetworks,
		applies: func(in Input) bool { return len(in.status().GetDataPathFault().GetLostPeers()) > 0 },
		describe: func(in Input) Details {
			fault := in.status().GetDataPathFault()
			const effect = "no running task is moved for this fault, but new tasks that need other nodes prefer a node without it"
			return dataPathDetails(fault, lostPeersText(fault), openDataPath, effect)
		},
		condition: func(n *modelv1.Node) Condition {
			fault := n.GetStatus().GetDataPathFault()
			return Condition{Type: "PeerUnreachable", Name: "peer unreachable: " + lostPeers(fault, " "), Message: lostPeersText(fault), Since: fault.GetSince()}
		},
	},
}

// IsUnreachable reports whether the fault [Unreachable] applies to n.
func IsUnreachable(n *modelv1.Node) bool { return n.GetStatus().GetDataPathFault().GetUnreachable() }

// AreSeparated reports whether the faults of two different nodes say that they cannot exchange packets.
func AreSeparated(a, b *modelv1.Node) bool {
	isB := func(peer *modelv1.DataPathFault_Peer) bool { return bytes.Equal(peer.GetNode(), b.GetId()) }
	return IsUnreachable(a) || IsUnreachable(b) || slices.ContainsFunc(a.GetStatus().GetDataPathFault().GetLostPeers(), isB)
}

// OfDataPath returns the fault [Unreachable] or [PeerUnreachable] of a node. found is false if the node has neither, or is down.
func OfDataPath(in Input) (fault Fault, found bool) {
	for _, f := range Of(in) {
		if slices.Contains(dataPathRows, f.Row) {
			return f, true
		}
	}
	return Fault{}, false
}

// dataPathDetails describes a fault of the data path. repair applies unless the fault shows a better one.
func dataPathDetails(fault *modelv1.DataPathFault, text, repair, effect string) Details {
	d := Details{Text: text, Command: "ctl network check", OnHost: true}
	switch mtu := fault.GetPassingMtu(); {
	case fault.GetSameAddressAs() != "":
		repair = `on the host whose address is wrong, run "ctl swarm leave"; then remove its node with "ctl node rm", and join again with the right --advertise-addr`
		d.Command, d.OnHost = "ip -brief address", true
	case mtu >= networkspec.MinDataPathMTU:
		repair = "large answers hang; a VPN or a tunnel between the hosts may have a smaller MTU than their links"
		d.Command, d.OnHost = fmt.Sprintf("ctl swarm update --data-path-mtu %d", mtu), false
	case mtu > 0:
		repair = fmt.Sprintf("repair the network between the hosts: Skep needs packets of at least %d bytes", networkspec.MinDataPathMTU)
	}
	d.Evidence = []string{since(fault.GetSince()), repair, effect}
	return d
}

func unreachableText(fault *modelv1.DataPathFault) string {
	const text = "other nodes cannot reach it on the data path"
	switch {
	case fault.GetCause() != "":
		return text + ": " + fault.GetCause()
	case fault.GetSameAddressAs() != "":
		return text + ": it has the same address as " + fault.GetSameAddressAs()
	case fault.GetPassingMtu() > 0:
		return fmt.Sprintf("the data path to other nodes loses large packets: an MTU of %d passes", fault.GetPassingMtu())
	}
	return text + "; a firewall may block its UDP port"
}

func lostPeersText(fault *modelv1.DataPathFault) string {
	text := "it cannot exchange packets with " + lostPeers(fault, ", ") + " on the data path"
	switch {
	case fault.GetSameAddressAs() != "":
		return text + ": it has the same address as " + fault.GetSameAddressAs()
	case fault.GetPassingMtu() > 0:
		return fmt.Sprintf("the data path to %s loses large packets: an MTU of %d passes", lostPeers(fault, ", "), fault.GetPassingMtu())
	}
	return text + "; a firewall may block their UDP port"
}

// lostPeers joins the names of the lost peers.
func lostPeers(fault *modelv1.DataPathFault, separator string) string {
	var names []string
	for _, peer := range fault.GetLostPeers() {
		names = append(names, cmp.Or(peer.GetHostname(), id.Of(peer.GetNode()).Short()))
	}
	return strings.Join(names, separator)
}
