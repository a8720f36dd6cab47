package netstate

import (
	"net"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// setServiceTeam adds the team to the message for a service, and removes the aliases that the team may not publish.
func setServiceTeam(snap *store.Snapshot, m *dispatchv1.NetworkService) {
	team := snap.TeamOf(m.GetName())
	if team == nil {
		return
	}
	m.Team, m.Memberships = team.GetId(), slices.Clone(m.GetMemberships())
	for i, membership := range m.GetMemberships() {
		network, _ := id.FromBytes(membership.GetNetwork()) // the store has checked it
		if !teamspec.Owns(team.GetSpec(), snap.Network(network).GetSpec().GetName()) {
			shared := proto.CloneOf(membership)
			shared.Aliases = slices.DeleteFunc(shared.Aliases, func(alias string) bool { return !teamspec.MayPublish(team.GetSpec(), alias) })
			m.Memberships[i] = shared
		}
	}
}

// memberships returns those of a template, without the aliases that a former team was not allowed there. An agent would publish a
// withheld host name in every network, so tasks lack it, and it is an alias in the networks of the former team.
func memberships(t *modelv1.TaskTemplate, withheld *modelv1.WithheldNames) []*modelv1.NetworkMembership {
	if withheld == nil {
		return t.GetNetworks()
	}
	all, hostname := proto.CloneOf(t).GetNetworks(), t.GetContainer().GetHostname()
	for _, m := range all {
		if teamspec.WithholdsIn(withheld, m) {
			m.Aliases = slices.DeleteFunc(m.Aliases, func(alias string) bool { return teamspec.WithholdsAlias(withheld, alias) })
		} else if teamspec.WithholdsHostname(withheld, t) && resolvable().MatchString(hostname) {
			m.Aliases = append(m.Aliases, hostname)
		}
	}
	return all
}

// setTaskTeam adds a team, which may be nil, to the message for a task. Agents of all versions publish the field hostname in
// every network, so it keeps only a name that the team may publish.
func setTaskTeam(m *dispatchv1.NetworkTask, team *modelv1.Team) {
	if m.Team = team.GetId(); team != nil && !teamspec.MayPublish(team.GetSpec(), m.GetHostname()) {
		m.Hostname, m.TeamHostname = "", m.GetHostname()
	}
}

// networkTeam returns the message for a team, or nil if team is nil.
func networkTeam(team *modelv1.Team) proto.Message {
	if team == nil {
		return nil
	}
	m := &dispatchv1.NetworkTeam{Id: team.GetId()}
	for _, r := range teamspec.AllowedPorts(team.GetSpec(), teamspec.AllowNodePort) {
		m.NodePorts = append(m.NodePorts, &dispatchv1.PortRange{First: uint32(r.First), Last: uint32(r.Last)})
	}
	return m
}

// networkHost returns the message for the host of a node, or nil if the node does not exist.
func networkHost(snap *store.Snapshot, node id.ID) proto.Message {
	n := snap.Node(node)
	if n == nil {
		return nil
	}
	m := &dispatchv1.NetworkHost{Node: n.GetId(), Addresses: addressesOf(n)}
	if n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN { // it cannot report who has its ports now
		return m
	}
	for t := range snap.TasksByNode(node) {
		if t.Observed == taskstate.Running && len(t.Attachments) > 0 { // until then, the port can lead to a process of the host
			open, _ := portspec.SplitLimited(hostPortsOf(snap, t.Service, t.Revision))
			m.Ports = append(m.Ports, open...)
		}
	}
	m.Ports = slices.DeleteFunc(m.Ports, func(p *modelv1.PublishedPort) bool {
		return slices.Contains(n.GetDescription().GetKeptPorts(), portspec.Of(p).String())
	})
	return m
}

// addressesOf returns the IP addresses that a node has reported and the one from which it connects, sorted.
func addressesOf(n *modelv1.Node) (all []string) {
	d, observed := n.GetDescription(), n.GetStatus().GetObservedAddress()
	if host, _, err := net.SplitHostPort(observed); err == nil {
		observed = host
	}
	for _, text := range append([]string{observed, d.GetAddress(), d.GetDataAddress()}, d.GetAddresses()...) {
		if a, err := netip.ParseAddr(text); err == nil {
			all = append(all, a.Unmap().WithZone("").String())
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// useTeam adds by to the users of a team on a node, if content is a task of a team.
func (n *Networks) useTeam(snap *store.Snapshot, content proto.Message, by int) {
	t, _ := content.(*dispatchv1.NetworkTask)
	if len(t.GetTeam()) == 0 {
		return
	}
	if !n.hasHosts {
		n.hasHosts = true
		n.readHosts(snap)
	}
	team, _ := id.FromBytes(t.GetTeam()) // the store has checked it
	n.use(snap, networkScope{kind: teamsOfNode, node: t.GetNode()}, objectKey{kind: kindTeam, id: team}, by)
}

func (n *Networks) readHosts(snap *store.Snapshot) {
	for v := range snap.Nodes() {
		n.readHost(snap, v.GetId())
	}
}

// readHost reads the host of a node, unless no node has needed the hosts yet.
func (n *Networks) readHost(snap *store.Snapshot, node []byte) {
	if x, err := id.FromBytes(node); n.hasHosts && err == nil {
		n.read(snap, objectKey{kind: kindHost, id: x})
	}
}

// readHostPorts reads the host of a changed object, if a version of it is a task with ports of its node.
func (n *Networks) readHostPorts(snap *store.Snapshot, versions ...proto.Message) {
	for _, content := range versions {
		if t, _ := content.(*dispatchv1.NetworkTask); hasHostPorts(t) {
			n.readHost(snap, snap.NodeByNumber(t.GetNode()).GetId())
		}
	}
}

// forTeams returns the sets that a node needs for the tasks of teams, nil if it has no such task.
func (n *Networks) forTeams(number uint32) nodeNetworks {
	teams, hosts := networkScope{kind: teamsOfNode, node: number}, networkScope{kind: withTeams}
	if n.sets[teams] == nil {
		return nil
	}
	return nodeNetworks{{teams, n.sets[teams]}, {hosts, n.sets[hosts]}}
}
