package session

import (
	"bytes"
	"cmp"
	"slices"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// mergeNetworks replaces a change of the networks in a by the complete state after it.
//
// Each stream merges the messages of its own manager. While two streams are open, an increment of
// one manager does not fit the state that the other has sent.
func (ms *managerStream) mergeNetworks(a *dispatchv1.Assignments) {
	drop := droppedNetworks(a.GetDropObjects())
	if a.GetComplete() {
		ms.networks = nil
	} else if a.GetNetworks() == nil && drop == nil {
		return
	}
	ms.networks = mergedNetworks(ms.networks, a.GetNetworks(), drop)
	a.Networks = ms.networks
}

// mergedNetworks returns the state old with the objects in put, and without those in drop. It does
// not change old.
func mergedNetworks(old, put, drop *dispatchv1.NetworkState) *dispatchv1.NetworkState {
	next := &dispatchv1.NetworkState{
		DataPath: cmp.Or(put.GetDataPath(), old.GetDataPath()),
		Peers: mergeObjects(old.GetPeers(), put.GetPeers(), drop.GetPeers(), func(a, b *dispatchv1.NetworkPeer) int {
			return cmp.Compare(a.GetNumber(), b.GetNumber())
		}),
		Networks: mergeObjects(old.GetNetworks(), put.GetNetworks(), drop.GetNetworks(), func(a, b *dispatchv1.Network) int {
			return bytes.Compare(a.GetId(), b.GetId())
		}),
		Tasks: mergeObjects(old.GetTasks(), put.GetTasks(), drop.GetTasks(), func(a, b *dispatchv1.NetworkTask) int {
			return bytes.Compare(a.GetTask(), b.GetTask())
		}),
		Services: mergeObjects(old.GetServices(), put.GetServices(), drop.GetServices(), func(a, b *dispatchv1.NetworkService) int {
			return bytes.Compare(a.GetId(), b.GetId())
		}),
		Teams: mergeObjects(old.GetTeams(), put.GetTeams(), drop.GetTeams(), func(a, b *dispatchv1.NetworkTeam) int {
			return bytes.Compare(a.GetId(), b.GetId())
		}),
		Hosts: mergeObjects(old.GetHosts(), put.GetHosts(), drop.GetHosts(), func(a, b *dispatchv1.NetworkHost) int {
			return bytes.Compare(a.GetNode(), b.GetNode())
		}),
		ChangedAt: put.GetChangedAt(),
	}
	objects := len(next.GetPeers()) + len(next.GetNetworks()) + len(next.GetTasks()) + len(next.GetServices()) + len(next.GetTeams()) + len(next.GetHosts())
	objects += len(next.GetDataPath().GetFloatingAddresses())
	if objects == 0 && put.GetDataPath() == nil { // the first part of a large change can have only the data path
		return &dispatchv1.NetworkState{} // the data path ends with the last object
	}
	return next
}

// droppedNetworks returns the dropped objects of a network state, with only their keys. It returns
// nil if there are none.
func droppedNetworks(refs []*dispatchv1.ObjectRef) *dispatchv1.NetworkState {
	out, some := &dispatchv1.NetworkState{}, false
	for _, o := range refs {
		switch o.GetKind() {
		case dispatchv1.ObjectKind_OBJECT_KIND_NETWORK:
			out.Networks = append(out.Networks, &dispatchv1.Network{Id: o.GetId()})
		case dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_PEER:
			out.Peers = append(out.Peers, &dispatchv1.NetworkPeer{Number: uint32(o.GetNumber())}) //nolint:gosec // the number of a node
		case dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_TASK:
			out.Tasks = append(out.Tasks, &dispatchv1.NetworkTask{Task: o.GetId()})
		case dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_SERVICE:
			out.Services = append(out.Services, &dispatchv1.NetworkService{Id: o.GetId()})
		case dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_TEAM:
			out.Teams = append(out.Teams, &dispatchv1.NetworkTeam{Id: o.GetId()})
		case dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_HOST:
			out.Hosts = append(out.Hosts, &dispatchv1.NetworkHost{Node: o.GetId()})
		default:
			continue
		}
		some = true
	}
	if !some {
		return nil
	}
	return out
}

// mergeObjects returns the sorted list old with the objects in put, and without those in drop.
func mergeObjects[T any](old, put, drop []T, compare func(a, b T) int) []T {
	if len(old) == 0 { // a complete list can be long
		old = slices.SortedFunc(slices.Values(put), compare)
		put = nil
	}
	if len(put)+len(drop) == 0 {
		return old
	}
	next := slices.Clone(old)
	for _, v := range put {
		i, found := slices.BinarySearchFunc(next, v, compare)
		if found {
			next[i] = v
		} else {
			next = slices.Insert(next, i, v)
		}
	}
	for _, v := range drop {
		if i, found := slices.BinarySearchFunc(next, v, compare); found {
			next = slices.Delete(next, i, i+1)
		}
	}
	return next
}
