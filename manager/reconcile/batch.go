package reconcile

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// A batch contains planned units and, for each of them, the service that owns it.
type batch struct {
	planned []store.PlannedUnit
	owners  []id.ID
	units   int // total number of units
}

func (b *batch) add(service id.ID, expects []*logv1.Expect, ops []*logv1.Operation) {
	b.addPlanned(service, store.PlannedUnit{Unit: &logv1.Unit{Expects: expects, Operations: ops}})
}

func (b *batch) addPlanned(service id.ID, p store.PlannedUnit) {
	b.planned = append(b.planned, p)
	b.owners = append(b.owners, service)
	b.units += p.Units()
}

// maxPageSlots is the maximum number of slot plans per page. Agents receive the first
// pages while the store still applies the next, which favors small pages. Data that a
// page stores once for all its slots favors large ones.
const maxPageSlots = 2_000

// maxPageBytes is the approximate maximum size of the slot plans in a page. Each can contain
// the reason why its task waits, and one proposal holds at most 1 MiB.
const maxPageBytes = 256 << 10

// A planPages collects the slot plans of one service in pages.
type planPages struct {
	service id.ID
	version uint64 // of the service record
	pages   []*logv1.ServicePlan
	nodes   map[id.ID]uint32 // position of each node in the open page, from 1
	bytes   int              // size of the slot plans in the open page
}

// open returns the page for the next slot plan, and starts a new page if the last one is full.
func (pp *planPages) open() *logv1.ServicePlan {
	if n := len(pp.pages); n > 0 && len(pp.pages[n-1].GetSlots()) < maxPageSlots && pp.bytes < maxPageBytes {
		return pp.pages[n-1]
	}
	pp.bytes = 0
	p := &logv1.ServicePlan{Service: pp.service.Bytes(), Version: pp.version}
	pp.pages, pp.nodes = append(pp.pages, p), make(map[id.ID]uint32)
	return p
}

// nodeRef returns the number by which the next slot plan refers to the node. It adds the node
// with its expected version to the page if necessary.
func (pp *planPages) nodeRef(node id.ID, version uint64) uint32 {
	p := pp.open()
	n, ok := pp.nodes[node]
	if !ok {
		p.Nodes = append(p.Nodes, &logv1.PlacementNode{Node: node.Bytes(), Version: version})
		n = uint32(len(p.GetNodes())) // at most one per slot plan
		pp.nodes[node] = n
	}
	return n
}

// add appends a slot plan.
func (pp *planPages) add(slot *logv1.SlotPlan) {
	p := pp.open()
	p.Slots = append(p.Slots, slot)
	pp.bytes += proto.Size(slot)
}
