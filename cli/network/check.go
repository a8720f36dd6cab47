package network

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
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
		Description: "Without arguments, it checks the container network of this host and its links to the other nodes. With arguments, it shows the first reason why the task FROM " +
			"does not reach TO. FROM is a task: SERVICE.SLOT, a service or an id. TO can also be an IP address, or a published port such as :8080, :53/udp or FLOATING-ADDRESS:8080. " +
			"The node of the task answers. A manager finds it if it is not this host; for this host the command needs no manager. \"ctl node inspect\" shows the links of other nodes. NODE is the number of a node in the networks. ENCRYPTION is off, or shows what encrypts: the kernel or " +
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
			if down := downPeers(ctx, api, resp); len(down) > 0 {
				resp.Faults = slices.Concat(down, resp.GetFaults())
			}
			if format := c.String("format"); format != "" {
				err = formatter.One(s.Out, format, newReport(resp))
			} else {
				err = printCheck(s, resp)
			}
			if n := len(resp.GetFaults()); err == nil && n > 0 {
				err = fmt.Errorf("network check: %s found", formatter.Count(uint64(n), "fault"))
				if c.Args().Present() { // most reasons are settings of services, which only an operator changes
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
	if rpc.RefusalOf(remoteErr).GetNotManager() != nil || errdefs.IsNotImplemented(remoteErr) && rpc.HintOf(remoteErr) == "" {
		return nil, err // this host is a worker or has an older manager, but its daemon may know the node
	}
	return found.GetNetwork(), remoteErr
}

// nodeListTimeout limits the wait for the list of nodes. The check then has only the findings of this host.
const nodeListTimeout = 2 * time.Second

// downPeers returns a fault for each link to a node that is down, which only managers know. It does not ask them if every node
// has answered a ping.
func downPeers(ctx context.Context, api *conn.Conn, resp *localv1.CheckNetworkResponse) (faults []string) {
	if len(resp.GetLinks()) == 0 || len(resp.GetFaults())+len(resp.GetUnchecked()) == 0 {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, nodeListTimeout)
	defer stop()
	views, _, _ := conn.ListNodes(ctx, api, nil) // the check also works on a worker, and without a quorum
	nodes := map[uint32]*modelv1.Node{}
	for _, v := range views {
		nodes[v.GetNode().GetNumber()] = v.GetNode()
	}
	for _, l := range resp.GetLinks() {
		if n := nodes[l.GetNode()]; n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN {
			name := formatter.NodeName(n)
			faults = append(faults, fmt.Sprintf(`node %d (%s) is %s, which is down: see "ctl explain %s"`, l.GetNode(), l.GetAddress(), name, shell.NodeRef(name, formatter.ID(n.GetId()))))
		}
	}
	return faults
}

func newReport(resp *localv1.CheckNetworkResponse) report {
	r := report{Links: []link{}, Faults: append([]string{}, resp.GetFaults()...), Unchecked: append([]string{}, resp.GetUnchecked()...)}
	for _, l := range resp.GetLinks() {
		r.Links = append(r.Links, link{l.GetNode(), l.GetAddress(), formatter.LinkEncryption(l.GetEncryption()), formatter.Time(l.GetLastHandshake())})
	}
	return r
}

// printCheck prints the links, and one line for each fault and for each part that was not checked.
func printCheck(s *iostreams.Streams, resp *localv1.CheckNetworkResponse) error {
	if len(resp.GetLinks()) > 0 {
		var rows []formatter.Row
		for _, l := range resp.GetLinks() {
			last := ""
			if at := l.GetLastHandshake(); at != 0 {
				last = formatter.Ago(at, s.Now().UnixNano())
			}
			rows = append(rows, formatter.Row{"Node": l.GetNode(), "Address": l.GetAddress(), "Encryption": formatter.LinkEncryption(l.GetEncryption()), "LastHandshake": last})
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
