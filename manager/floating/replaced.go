package floating

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Replaced contains former holders whose records are out of date. A dead host counts as ready until its lease ends.
type Replaced map[id.ID]bool

// Has reports whether n is one of them.
func (r Replaced) Has(n *modelv1.Node) bool {
	x, _ := id.FromBytes(n.GetId()) // the store has validated it
	return r[x]
}

// Holders returns the other nodes that hold an address.
func (r Replaced) Holders(snap *store.Snapshot, address string) []*modelv1.Node {
	return slices.DeleteFunc(floatingspec.Holders(snap.Nodes(), address), r.Has)
}

// Corrected returns n, or for a replaced holder a copy without floating addresses.
func (r Replaced) Corrected(n *modelv1.Node) *modelv1.Node {
	if r.Has(n) {
		n = proto.CloneOf(n)
		n.Description.FloatingAddresses = nil
	}
	return n
}
