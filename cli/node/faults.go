package node

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// readFaults returns the faults of each node. clock is that of the manager that has listed the nodes.
//
// The managers show teams and the role for discovery only a part of a node, without its certificate. Such a node has no faults
// here, because the part would give wrong ones.
func readFaults(ctx context.Context, api *conn.Conn, nodes []*controlv1.NodeView, clock int64) [][]nodefault.Fault {
	faults := make([][]nodefault.Fault, len(nodes))
	if !slices.ContainsFunc(nodes, isWhole) {
		return faults
	}
	cluster, _ := conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{}) // without it, only the row about the version is missing
	names := map[string]string{}
	for _, n := range nodes {
		names[string(n.GetNode().GetId())] = formatter.NodeName(n.GetNode())
	}
	swarm := nodefault.Swarm{
		Clock: time.Unix(0, clock), LogTimeAhead: time.Duration(cluster.GetLogTimeAhead()), FeatureLevel: cluster.GetCluster().GetFeatureLevel(),
		NodeName: func(x id.ID) string { return names[string(x.Bytes())] },
	}
	for i, n := range nodes {
		faults[i] = nodefault.Of(nodefault.Input{Node: n.GetNode(), Manager: n.GetManager(), Swarm: swarm})
	}
	return faults
}

// isWhole reports whether the managers have shown the whole record of a node. One that waits for approval has only its key.
func isWhole(n *controlv1.NodeView) bool {
	return n.GetNode().GetCurrent() != nil || len(n.GetNode().GetEnrolmentKey()) > 0
}

func addFaults(ctx context.Context, api *conn.Conn, found []inspected) {
	var nodes []*controlv1.NodeView
	var clock int64
	for _, n := range found {
		nodes, clock = append(nodes, n.GetNode()), n.GetClock()
	}
	for i, faults := range readFaults(ctx, api, nodes, clock) {
		found[i].faults = faults
	}
}

// otherFaults returns the faults that the state and the conditions of a node do not show.
func otherFaults(all []nodefault.Fault) []nodefault.Fault {
	return slices.DeleteFunc(slices.Clone(all), func(f nodefault.Fault) bool { return f.Contact || f.IsCondition() })
}

func joinFaults(faults []nodefault.Fault, separator string, text func(nodefault.Fault) string) string {
	texts := make([]string, len(faults))
	for i, f := range faults {
		texts[i] = text(f)
	}
	return strings.Join(texts, separator)
}

func faultLines(faults []nodefault.Fault) (lines []string) {
	for _, f := range faults {
		lines = append(lines, f.Name+": "+f.Text)
	}
	return lines
}

// A fault is a fault of a node in the JSON output.
type fault struct {
	Code, Severity, Message string
	Evidence                []string `json:",omitempty"`
	Command                 string
}

func newFaults(faults []nodefault.Fault) (out []fault) {
	for _, f := range faults {
		out = append(out, fault{Code: string(f.Code), Severity: f.Severity.String(), Message: f.Text, Evidence: f.Notes(), Command: f.Command})
	}
	return out
}
