package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// network is the container network of a node as the node itself sees it. Fields are added but
// never removed.
type network struct {
	// Encryption is "kernel" or "process", which encrypts the packets to other nodes, or "off".
	Encryption string `json:",omitempty"`
	UDPPort    uint32 `json:",omitempty"`
	Peers      []peer `json:",omitempty"`
	// Faults are the reasons why packets of containers may not arrive.
	Faults []string `json:",omitempty"`
	// Error is the reason why the node has not answered.
	Error string `json:",omitempty"`
}

// peer is another node with containers of the same networks.
type peer struct {
	Name          string
	Number        uint32
	Addr          string
	LastHandshake *time.Time `json:",omitempty"`
	ReceivedBytes uint64
	SentBytes     uint64
}

// showsNetwork reports whether the output can contain the network. The node needs a moment to answer, and
// scripts read other fields in loops.
func showsNetwork(c *cli.Context) bool {
	format := c.String("format")
	return format == "" || strings.Contains(format, "json") || strings.Contains(format, "Network")
}

// addNetworks asks the nodes for their container networks, at the same time, because each silent one takes seconds.
func addNetworks(ctx context.Context, api *conn.Conn, nodes []inspected) {
	var requests []*controlv1.CheckNodeNetworkRequest
	for _, n := range nodes {
		requests = append(requests, &controlv1.CheckNodeNetworkRequest{Ref: formatter.ID(n.GetNode().GetNode().GetId())})
	}
	for i, r := range conn.ReadAll(ctx, api, controlv1.ControlClient.CheckNodeNetwork, requests) {
		nodes[i].network = networkOf(r.Answer, r.Err)
	}
}

// networkOf returns the container network in a node's answer. The result is empty if the node has none.
func networkOf(resp *controlv1.CheckNodeNetworkResponse, err error) network {
	if err != nil {
		return network{Error: err.Error()}
	}
	return newNetwork(resp)
}

func newNetwork(resp *controlv1.CheckNodeNetworkResponse) network {
	in := resp.GetNetwork()
	n := network{Encryption: formatter.LinkEncryption(in.GetEncryption()), UDPPort: in.GetPort(), Faults: in.GetFaults()}
	for _, l := range in.GetLinks() {
		n.Peers = append(n.Peers, peer{
			Name: cmp.Or(resp.GetNodeNames()[l.GetNode()], fmt.Sprintf("node %d", l.GetNode())), Number: l.GetNode(), Addr: l.GetAddress(),
			LastHandshake: formatter.Time(l.GetLastHandshake()), ReceivedBytes: l.GetReceivedBytes(), SentBytes: l.GetSentBytes(),
		})
	}
	slices.SortFunc(n.Peers, func(a, b peer) int { return cmp.Compare(a.Name, b.Name) })
	return n
}

// print adds the network to the details of its node.
func (n network) print(d *formatter.Details, now time.Time) {
	d.Block("Container Network", func(det *formatter.Details) {
		det.Field("Encryption", n.Encryption)
		if n.UDPPort != 0 {
			det.Field("UDP Port", strconv.FormatUint(uint64(n.UDPPort), 10))
		}
		var peers []string
		for _, p := range n.Peers {
			peers = append(peers, p.describe(n.Encryption, now))
		}
		det.Items("Peers", peers)
		det.Items("Faults", n.Faults)
		det.Field("Not available", n.Error)
	})
}

// describe returns one line: "dev02 (192.0.2.2): last handshake 5 seconds ago, 1.5MiB received, 3KiB
// sent". Without encryption there are no handshakes, and nothing counts the bytes.
func (p peer) describe(encryption string, now time.Time) string {
	text := fmt.Sprintf("%s (%s)", p.Name, p.Addr)
	if encryption == "off" {
		return text
	}
	last := "no handshake"
	if p.LastHandshake != nil {
		last = "last handshake " + formatter.Ago(p.LastHandshake.UnixNano(), now.UnixNano())
	}
	return fmt.Sprintf("%s: %s, %s received, %s sent", text, last, formatter.Bytes(int64(p.ReceivedBytes)), formatter.Bytes(int64(p.SentBytes)))
}
