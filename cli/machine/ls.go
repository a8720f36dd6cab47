package machine

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "ID"}, {Field: "Hostname", Header: "HOSTNAME"}, {Field: "Role", Header: "ROLE"}, {Field: "Status", Header: "STATUS"},
		{Field: "Address", Header: "ADDRESS"}, {Field: "Version", Header: "VERSION"}, {Field: "SSH", Header: "SSH"}, {Field: "Local"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Hostname}}", MinWidth: 12}, {Text: "{{.Role}}", DropOrder: 2}, {Text: "{{.Status}}"}, {Text: "{{.Address}}", DropOrder: 1},
		{Text: "{{.Version}}", MinWidth: 14}, {Text: "{{.SSH}}{{if and .Local (not .SSH)}}(this host){{end}}", MinWidth: 12},
	},
	Quiet: "ID",
}

// A listedNode is a node, and whether ctl runs on its host.
type listedNode struct {
	*node
	local bool
}

func lsCommand(s *iostreams.Streams) *cli.Command {
	return objects.List[listedNode]{
		Usage: "list the nodes with their versions, and how ssh reaches them", Filters: formatter.Nodes, Table: table,
		Query: func(ctx context.Context, api *conn.Conn, filter *controlv1.Filter) (listed []listedNode, _ error) {
			nodes, _, err := conn.ListNodes(ctx, api, filter)
			if err != nil {
				return nil, err
			}
			remote, err := conn.CurrentRemote(ctx, api)
			for _, n := range nodes {
				listed = append(listed, listedNode{n, remote == nil && n.GetSelf()})
			}
			return listed, err
		},
		Name: func(n listedNode) string { return hostnameOf(n.node) },
		ID:   func(n listedNode) []byte { return n.GetNode().GetId() },
		Row: func(n listedNode) formatter.Row {
			return formatter.Row{
				"ID": idOf(n.node), "Hostname": hostnameOf(n.node), "Role": roleOf(n.node), "Status": formatter.NodeState(n.GetNode()),
				"Address": n.GetNode().GetDescription().GetAddress(), "Version": versionOf(n.node), "SSH": labelOf(n.node, addressLabel), "Local": n.local,
			}
		},
	}.Command(s)
}
