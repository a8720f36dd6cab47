package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// contextInfo describes the user's context at a manager that is reached over the network.
type contextInfo struct {
	Name    string `json:",omitempty"`
	User    string
	Role    string
	Expires time.Time
	Host    string
}

func newContextInfo(p *conn.RemoteManager) *contextInfo {
	id := p.UserContext.Credential.Identity
	return &contextInfo{Name: p.Context, User: id.Name, Role: rpc.RoleName(p.UserContext.Role), Expires: id.NotAfter.UTC(), Host: p.Host.String()}
}

// localOnlyFields lists what a node reports only at its local socket.
const localOnlyFields = "state directory, containers, certificate and raft timing: run ctl info on the node itself"

// remoteInfo returns the information about the swarm and the manager at p that every user may
// read. A manager without a quorum returns the last state it knows.
func remoteInfo(ctx context.Context, api *conn.Conn, p *conn.RemoteManager) (info, error) {
	fault := ""
	if !p.Contact {
		ctx, fault = rpc.Stale(ctx), p.Host.String()+" has no contact with the quorum"
	}
	i, err := readClusterInfo(ctx, api)
	if fault == "" && rpc.RefusalOf(err).GetNoQuorum() != nil {
		if old, again := readClusterInfo(rpc.Stale(ctx), api); again == nil {
			i, fault, err = old, err.Error(), nil
		}
	}
	if err != nil {
		return info{}, err
	}
	if p, err = conn.CurrentRemote(ctx, api); err != nil { // the manager that answered after any retries
		return info{}, err
	}
	i.Context, i.Swarm.Error, i.Swarm.inTeams = newContextInfo(p), fault, api.InTeams()
	return i, nil
}

// readClusterInfo reads the cluster and its nodes.
func readClusterInfo(ctx context.Context, api *conn.Conn) (info, error) {
	cluster, err := conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return info{}, err
	}
	nodes, _, err := conn.ListNodes(ctx, api, nil)
	if err != nil {
		return info{}, err
	}
	return newRemoteInfo(cluster, nodes, api.Streams().Now()), nil
}

// newRemoteInfo builds the info of the node that answered from the swarm's records.
func newRemoteInfo(g *controlv1.GetClusterResponse, nodes []*controlv1.NodeView, now time.Time) info {
	i := info{Swarm: swarmInfo{LocalNodeState: "active", ControlAvailable: true, States: make(map[string]uint32)}}
	for _, n := range nodes {
		i.Swarm.States[formatter.NodeState(n.GetNode())]++
		if n.GetSelf() {
			i.setDescription(n)
		}
		i.Swarm.addManager(n)
	}
	i.Swarm.setCluster(g, now)
	return i
}

// setDescription fills in the fields from a node's record.
func (i *info) setDescription(n *controlv1.NodeView) {
	d := n.GetNode().GetDescription()
	i.Name, i.ServerVersion, i.Runtime = d.GetHostname(), d.GetVersion(), d.GetRuntime()
	i.FIPS, i.Conditions = d.GetFips(), formatter.NodeConditions(n.GetNode())
	i.OperatingSystem, i.Architecture = d.GetOs(), d.GetArchitecture()
	i.NCPU, i.MemTotal = formatter.CPUs(d.GetResources().GetNanoCpus()), d.GetResources().GetMemoryBytes()
	i.Swarm.NodeID, i.Swarm.NodeAddr = formatter.ID(n.GetNode().GetId()), d.GetAddress()
}

// addManager records whether a node is the leader or an unreachable manager.
func (s *swarmInfo) addManager(n *controlv1.NodeView) {
	m := n.GetManager()
	name := cmp.Or(n.GetNode().GetDescription().GetHostname(), formatter.ShortID(n.GetNode().GetId())) + " (" + m.GetAddress() + ")"
	if m.GetLeader() {
		s.Leader = name
	}
	if m.GetReachability() == controlv1.ManagerStatus_REACHABILITY_UNREACHABLE {
		s.UnreachableManagers = append(s.UnreachableManagers, name)
		s.UnreachableSince = append(s.UnreachableSince, orDefault(formatter.Time(m.GetUnreachableSince()), &time.Time{}).UTC())
	}
}

// states returns the number of nodes in each state.
func (s swarmInfo) states() (out []string) {
	for _, name := range slices.Sorted(maps.Keys(s.States)) {
		out = append(out, fmt.Sprintf("%s: %d", name, s.States[name]))
	}
	return out
}
