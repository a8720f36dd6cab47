package network

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A report is the result of a check for --format. Fields are added but never removed.
type report struct {
	Links  []link
	Faults []string
	// Unchecked contains the parts of the way that the check has not examined.
	Unchecked []string
}

// A link leads to another node.
type link struct {
	Node          uint32
	Address       string
	Encryption    string
	LastHandshake *time.Time
	// NodeName is empty if no manager has answered.
	NodeName string `json:",omitempty"`
}

var linkTable = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Node", Header: "NODE"}, {Field: "Address", Header: "ADDRESS"}, {Field: "Encryption", Header: "ENCRYPTION"}, {Field: "LastHandshake", Header: "LAST HANDSHAKE"},
	},
	Default: []formatter.Cell{{Text: "{{.Node}}"}, {Text: "{{.Address}}"}, {Text: "{{.Encryption}}"}, {Text: "{{.LastHandshake}}"}},
}

func check(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "check",
		Usage:     "show why containers do not reach others",
		ArgsUsage: "[FROM TO]",
		Description: "Without arguments, it checks the container network of this host and the links to the other nodes. It sends pings between containers, connects from this host to its own published ports, and connects as a client to one published TCP port of each linked node. For the clients of this host and for the way to the outside, it only looks up routes, which ignores firewall rules: also run it on another node. On a manager, it also lists the unreachable nodes and broken pairs of the whole swarm. With arguments, it shows the first reason why the task FROM " +
			"does not reach TO. FROM is a task: SERVICE.SLOT, a service or an id. TO can also be an IP address, or a published port such as :8080, :53/udp or FLOATING-ADDRESS:8080. " +
			"The node of the task answers. A manager finds it if it is not this host; for this host the command needs no manager. \"ctl node inspect\" shows the links of other nodes. NODE is the name of a node, or its number in the networks if no manager answers. ENCRYPTION is off, or shows what encrypts: the kernel or " +
			"a process. WireGuard repeats the handshake about every two minutes. " +
			"Lines with \"not checked\" name the parts of the way that the command cannot examine. It never tests whether a program listens at TO. The exit code is 1 if there is a fault.",
		Flags: []cli.Flag{formatter.FormatFlag(), conn.TimeoutFlag(conn.AnswerTimeout)},
		Before: func(c *cli.Context) error {
			if n := c.Args().Len(); n != 0 && n != 2 || n == 2 && (c.Args().Get(0) == "" || c.Args().Get(1) == "") {
				return iostreams.WithHint(iostreams.UsageError("network check: want two arguments or none, got %d", n), `"ctl network check web.2 db"`)
			}
			return nil
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			resp, err := askNode(ctx, api, c.Args().Get(0), c.Args().Get(1))
			if err != nil {
				return err
			}
			var nodes knownNodes
			if !c.Args().Present() {
				nodes = readNodes(ctx, api)
			}
			hasOwnFaults := slices.ContainsFunc(resp.GetFaults(), func(fault string) bool {
				_, isOfFirewall := hostfault.ParseClosedPort(fault)
				return !isOfFirewall
			})
			resp.Faults = slices.Concat(nodes.dataPathFaults(), nodes.downPeers(resp), resp.GetFaults())
			if format := c.String("format"); format != "" {
				err = formatter.One(s.Out, format, newReport(resp, nodes))
			} else {
				err = printCheck(s, resp, nodes)
			}
			if n := len(resp.GetFaults()); err == nil && n > 0 {
				err = fmt.Errorf("network check: %s found", formatter.Count(uint64(n), "fault"))
				if c.Args().Present() || !hasOwnFaults { // only an operator changes the settings of services and firewalls, or repairs other nodes
					return err
				}
				return iostreams.WithHint(err, "the daemon now corrects what it can: repeat the command to see what is left")
			}
			return err
		}),
	}
}

// askNode asks the daemon of this host, and for a task that does not run here, the node that runs it.
func askNode(ctx context.Context, api *conn.Conn, from, to string) (*localv1.CheckNetworkResponse, error) {
	resp, err := conn.CallLocal(ctx, api, localv1.LocalClient.CheckNetwork, &localv1.CheckNetworkRequest{From: from, To: to})
	if err == nil || from == "" || !errdefs.IsNotFound(err) && !errdefs.IsFailedPrecondition(err) {
		return resp, err
	}
	found, remoteErr := conn.Read(ctx, api, controlv1.ControlClient.CheckNodeNetwork, &controlv1.CheckNodeNetworkRequest{From: from, To: to})
	if rpc.RefusalOf(remoteErr).GetNotManager() != nil {
		return nil, err // this host is a worker, but its daemon may know the node
	}
	return found.GetNetwork(), remoteErr
}

// nodeListTimeout limits the wait for the list of nodes. The check then has only the findings of this host.
const nodeListTimeout = 2 * time.Second

// knownNodes are the nodes of the swarm by their number. It is empty if no manager has answered.
type knownNodes map[uint32]*modelv1.Node

// readNodes asks the managers for the nodes. It ignores errors, because the check also works on a worker, and without a quorum.
func readNodes(ctx context.Context, api *conn.Conn) knownNodes {
	ctx, stop := context.WithTimeout(ctx, nodeListTimeout)
	defer stop()
	views, _, _ := conn.ListNodes(ctx, api, nil)
	nodes := knownNodes{}
	for _, v := range views {
		nodes[v.GetNode().GetNumber()] = v.GetNode()
	}
	return nodes
}

// name returns the name of a node, or "" if it is not known.
func (nodes knownNodes) name(number uint32) string {
	if nodes[number] == nil {
		return ""
	}
	return formatter.NodeName(nodes[number])
}

// dataPathFaults returns the leader's verdicts on all nodes, also on those to which this host has no link.
func (nodes knownNodes) dataPathFaults() (faults []string) {
	for _, number := range slices.Sorted(maps.Keys(nodes)) {
		if f, found := nodefault.OfDataPath(nodefault.Input{Node: nodes[number]}); found {
			faults = append(faults, f.Sentence())
		}
	}
	return faults
}

// downPeers returns a fault for each link to a node that is down. It returns none if every node has answered a ping.
func (nodes knownNodes) downPeers(resp *localv1.CheckNetworkResponse) (faults []string) {
	if len(resp.GetFaults())+len(resp.GetUnchecked()) == 0 {
		return nil
	}
	for _, l := range resp.GetLinks() {
		if n := nodes[l.GetNode()]; n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN {
			name := formatter.NodeName(n)
			faults = append(faults, fmt.Sprintf(`%s (%s) is down: see "ctl explain %s"`, name, l.GetAddress(), shell.NodeRef(name, formatter.ID(n.GetId()))))
		}
	}
	return faults
}

func newReport(resp *localv1.CheckNetworkResponse, nodes knownNodes) report {
	r := report{Links: []link{}, Faults: append([]string{}, resp.GetFaults()...), Unchecked: append([]string{}, resp.GetUnchecked()...)}
	for _, l := range resp.GetLinks() {
		r.Links = append(r.Links, link{l.GetNode(), l.GetAddress(), formatter.LinkEncryption(l.GetEncryption()), formatter.Time(l.GetLastHandshake()), nodes.name(l.GetNode())})
	}
	return r
}

// printCheck prints the links, and one line for each fault and for each part that was not checked.
func printCheck(s *iostreams.Streams, resp *localv1.CheckNetworkResponse, nodes knownNodes) error {
	if len(resp.GetLinks()) > 0 {
		var rows []formatter.Row
		for _, l := range resp.GetLinks() {
			last := ""
			if at := l.GetLastHandshake(); at != 0 {
				last = formatter.Ago(at, s.Now().UnixNano())
			}
			node := cmp.Or(nodes.name(l.GetNode()), strconv.FormatUint(uint64(l.GetNode()), 10))
			rows = append(rows, formatter.Row{"Node": node, "Address": l.GetAddress(), "Encryption": formatter.LinkEncryption(l.GetEncryption()), "LastHandshake": last})
		}
		if err := linkTable.Print(s.Out, formatter.Options{}, rows); err != nil {
			return err
		}
	}
	lines := slices.Clone(resp.GetFaults())
	for _, part := range resp.GetUnchecked() {
		lines = append(lines, "not checked: "+part)
	}
	switch {
	case len(lines) == 0:
		lines = append(lines, "no fault found")
	case len(resp.GetFaults()) == 0:
		lines = append(lines, "no fault found in the rest")
	}
	for _, line := range lines {
		if err := s.Println("%s", line); err != nil {
			return err
		}
	}
	return nil
}
