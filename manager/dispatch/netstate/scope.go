package netstate

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A networkScope selects the nodes that need a set of objects.
type networkScope struct {
	kind    scopeKind
	network id.ID  // only for inNetwork and inIsolatedNetwork
	node    uint32 // only for inIsolatedNetwork, teamsOfNode and neighborsOfNode
}

type scopeKind uint8

const (
	// inNetwork selects the nodes with a task in the network. They need all objects of it.
	inNetwork scopeKind = iota
	// inIsolatedNetwork selects one node with a task in an isolated network. It needs no task of
	// another node, because containers in the network do not reach each other.
	inIsolatedNetwork
	// published selects all nodes with a number. They need the services that publish ports, the
	// tasks of these services, those with host ports at a floating address, and the nodes that run them.
	published
	// publishing selects the nodes that run a task of a service that publishes ports. They need
	// all nodes with a number, because clients can connect to any of them, and the answers return
	// through the same one.
	publishing
	// teamsOfNode selects one node. It needs the teams of its tasks.
	teamsOfNode
	// withTeams selects the nodes that run a task of a team, and all nodes while the swarm has a limited port. They need the
	// hosts of all nodes.
	withTeams
	// neighborsOfNode selects one node. It needs the peers that it probes without tasks.
	neighborsOfNode
)

// scopesOf returns the scopes in which an object itself and those to which it refers are needed.
// Only hosts, tasks and services have any. A scope can be in the result twice.
func scopesOf(snap *store.Snapshot, m proto.Message) (scopes []networkScope) {
	switch m := m.(type) {
	case *dispatchv1.NetworkHost:
		return []networkScope{{kind: withTeams}}
	case *dispatchv1.NetworkTask:
		for _, a := range m.GetAttachments() {
			scopes = append(scopes, scopeOfTask(snap, a.GetNetwork(), m.GetNode()))
		}
		if len(m.GetPublishedAddress()) > 0 {
			scopes = append(scopes, networkScope{kind: published})
		}
	case *dispatchv1.NetworkService:
		// Its name must resolve without a task too, but not in an isolated network.
		add := func(network []byte) {
			if s := scopeOfTask(snap, network, 0); s.kind == inNetwork {
				scopes = append(scopes, s)
			}
		}
		for _, a := range m.GetVirtualAddresses() {
			add(a.GetNetwork())
		}
		for _, n := range m.GetMemberships() {
			add(n.GetNetwork())
		}
		if hasPorts(m) {
			scopes = append(scopes, networkScope{kind: published})
		}
	}
	return scopes
}

// scopeOfTask returns the scope of a task on a node in one of its networks.
func scopeOfTask(snap *store.Snapshot, network []byte, node uint32) networkScope {
	x, _ := id.FromBytes(network) // the store has checked it
	if snap.Network(x).GetSpec().GetIsolated() {
		return networkScope{kind: inIsolatedNetwork, network: x, node: node}
	}
	return networkScope{kind: inNetwork, network: x}
}
