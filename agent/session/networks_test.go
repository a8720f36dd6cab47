package session

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// TestIncrementsGiveTheSameNetworksAsACompleteSet compares the merged state with a model, and
// checks that a merge does not change the state before it, which other goroutines may read.
func TestIncrementsGiveTheSameNetworksAsACompleteSet(t *testing.T) {
	t.Parallel()
	const objects = 5
	kinds := []dispatchv1.ObjectKind{
		dispatchv1.ObjectKind_OBJECT_KIND_NETWORK, dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_PEER,
		dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_TASK, dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_SERVICE,
	}
	// add adds version v of an object.
	add := func(n *dispatchv1.NetworkState, kind dispatchv1.ObjectKind, key byte, v uint64) {
		switch kind {
		case kinds[0]:
			n.Networks = append(n.Networks, &dispatchv1.Network{Id: []byte{key}, Name: fmt.Sprint(v)})
		case kinds[1]:
			n.Peers = append(n.Peers, &dispatchv1.NetworkPeer{Number: uint32(key), Address: fmt.Sprint(v)})
		case kinds[2]:
			n.Tasks = append(n.Tasks, &dispatchv1.NetworkTask{Task: []byte{key}, Slot: v})
		default:
			n.Services = append(n.Services, &dispatchv1.NetworkService{Id: []byte{key}, Name: fmt.Sprint(v)})
		}
	}
	rapid.Check(t, func(r *rapid.T) {
		model := map[dispatchv1.ObjectKind]map[byte]uint64{}
		complete := func() *dispatchv1.NetworkState {
			n := &dispatchv1.NetworkState{}
			if len(model[kinds[0]])+len(model[kinds[1]])+len(model[kinds[2]])+len(model[kinds[3]]) > 0 {
				n.DataPath = &dispatchv1.DataPath{Number: 7}
			}
			for _, kind := range kinds {
				for key := range byte(objects) {
					if v, ok := model[kind][key]; ok {
						add(n, kind, key, v)
					}
				}
			}
			return n
		}
		ms := &managerStream{}
		for step := range rapid.IntRange(1, 20).Draw(r, "steps") {
			a := &dispatchv1.Assignments{Complete: ms.networks == nil || rapid.IntRange(0, 9).Draw(r, "complete") == 0, Networks: &dispatchv1.NetworkState{}}
			if a.GetComplete() {
				clear(model)
			}
			for _, kind := range kinds {
				if model[kind] == nil {
					model[kind] = map[byte]uint64{}
				}
				for _, key := range rapid.Permutation([]byte{0, 1, 2, 3, 4}).Draw(r, "keys") {
					switch rapid.IntRange(0, 2).Draw(r, "change") {
					case 1:
						add(a.GetNetworks(), kind, key, uint64(step)+1)
						model[kind][key] = uint64(step) + 1
					case 2:
						if !a.GetComplete() {
							ref := &dispatchv1.ObjectRef{Kind: kind, Id: []byte{key}}
							if kind == kinds[1] {
								ref = &dispatchv1.ObjectRef{Kind: kind, Number: uint64(key)}
							}
							a.DropObjects = append(a.DropObjects, ref)
							delete(model[kind], key)
						}
					}
				}
			}
			if ms.networks.GetDataPath() == nil || a.GetComplete() { // the manager sends it with the first object
				a.Networks.DataPath = complete().GetDataPath()
			}
			old, before := ms.networks, proto.CloneOf(ms.networks)
			if a.GetNetworks().GetDataPath() != nil && !a.GetComplete() { // large changes come in parts
				ms.mergeNetworks(&dispatchv1.Assignments{Networks: &dispatchv1.NetworkState{DataPath: a.GetNetworks().GetDataPath()}})
				a.Networks.DataPath = nil
			}
			ms.mergeNetworks(a)
			if !proto.Equal(old, before) {
				r.Fatalf("the merge has changed the state before it to %v", old)
			}
			if got := a.GetNetworks(); !proto.Equal(got, complete()) {
				r.Fatalf("merged %v, want %v", got, complete())
			}
		}
		other := &dispatchv1.Assignments{Drop: [][]byte{{1}}}
		if ms.mergeNetworks(other); other.GetNetworks() != nil {
			r.Fatalf("a message without networks changes them to %v", other.GetNetworks())
		}
	})
}

// TestEachStreamMergesItsOwnNetworks uses two managers, one of which has sent a newer set.
func TestEachStreamMergesItsOwnNetworks(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		ctx := t.Context()
		peers := func(numbers ...uint32) *dispatchv1.NetworkState {
			n := &dispatchv1.NetworkState{Networks: []*dispatchv1.Network{{Id: []byte{1}}}}
			for _, x := range numbers {
				n.Peers = append(n.Peers, &dispatchv1.NetworkPeer{Number: x})
			}
			return n
		}
		a, b := f.newStream(f.managers[0].entry, func() {}), f.newStream(f.managers[1].entry, func() {})
		for _, m := range []struct {
			from *managerStream
			set  *dispatchv1.Assignments
			want *dispatchv1.NetworkState
		}{
			{a, &dispatchv1.Assignments{Index: 5, Complete: true, Networks: peers(1, 2)}, peers(1, 2)},
			// Peer 2 is gone for a moment. The next message of the first manager does not show it.
			{b, &dispatchv1.Assignments{Index: 6, Complete: true, Networks: peers(1)}, peers(1)},
			{a, &dispatchv1.Assignments{Index: 8, Networks: &dispatchv1.NetworkState{Peers: []*dispatchv1.NetworkPeer{{Number: 3}}}}, peers(1, 2, 3)},
		} {
			if err := m.from.handle(ctx, &dispatchv1.SessionResponse{Assignments: m.set}); err != nil {
				t.Fatal(err)
			}
			applied := f.worker.appliedSets()
			if got := applied[len(applied)-1].GetNetworks(); !proto.Equal(got, m.want) {
				t.Errorf("index %d: the worker received %v, want %v", m.set.GetIndex(), got, m.want)
			}
		}
	})
}

func TestFloatingAddressesStayAfterTheLastObject(t *testing.T) {
	path := &dispatchv1.DataPath{FloatingAddresses: []*dispatchv1.FloatingAddress{{Address: "192.0.2.10"}}}
	old := &dispatchv1.NetworkState{DataPath: path, Networks: []*dispatchv1.Network{{Id: []byte{1}}}}
	if got, want := mergedNetworks(old, nil, old), (&dispatchv1.NetworkState{DataPath: path}); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
