// Package status reads the status of services from the state of the swarm. Call NewReader for a snapshot, and then Of.
//
// It only collects the input. Package servicestatus judges it.
package status

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Reader reads the services of one snapshot, and each node only once. It must not be used concurrently.
type Reader struct {
	snap    *store.Snapshot
	now     int64
	reasons clustervolumes.Reasons
	nodes   map[id.ID]servicestatus.Node
	// usable has the members of the swarm that are not drained. It is nil until a global service needs it.
	usable []usableNode
	// tasks is the buffer for the tasks of one service.
	tasks []slot.Task
	// revision is the last one that Template has read.
	revision *modelv1.Revision
}

type usableNode struct {
	schedule.Node
	joinedAt int64
}

// NewReader returns the reader of a snapshot.
func NewReader(snap *store.Snapshot) *Reader {
	return &Reader{snap: snap, now: snap.Now().UnixNano(), reasons: clustervolumes.NewReasons(snap), nodes: map[id.ID]servicestatus.Node{}}
}

// Of returns the status of a service without its slots.
func (r *Reader) Of(svc *modelv1.Service) servicestatus.Status { return r.read(svc, false) }

// WithSlots returns the status of a service with its slots.
func (r *Reader) WithSlots(svc *modelv1.Service) servicestatus.Status { return r.read(svc, true) }

func (r *Reader) read(svc *modelv1.Service, withSlots bool) servicestatus.Status {
	r.tasks, r.revision = r.tasks[:0], nil
	for t := range r.snap.TasksByService(id.Of(svc.GetId())) {
		r.tasks = append(r.tasks, t.InSlot())
	}
	return servicestatus.Of(servicestatus.Input{Service: svc, Tasks: r.tasks, Members: r.Members(svc), Now: r.now, Facts: r, WithSlots: withSlots})
}

// Members returns the nodes that should have a task of a global service, or of the last run of a global job.
func (r *Reader) Members(svc *modelv1.Service) (members []servicestatus.Member) {
	if !servicemode.HasNodeSlots(svc.GetSpec()) {
		return nil
	}
	x, revision, run := id.Of(svc.GetId()), svc.GetTarget(), servicemode.LastRun(svc)
	if run != nil {
		revision = run.GetRevision()
	}
	g, _ := schedule.GroupOf(x, r.snap.Revision(x, revision), r.snap.TeamOfService(x)) // with an unreadable placement, more nodes count
	all := r.usableNodes()
	members = slices.Grow(members, len(all))
	for i := range all {
		if n := &all[i]; (run == nil || n.joinedAt <= run.GetStartedAt()) && g.ViolatedConstraint(&n.Node) == "" {
			members = append(members, servicestatus.Member{ID: n.ID, Refusal: g.Refusal(&n.Node), IsPaused: n.Availability == modelv1.Availability_AVAILABILITY_PAUSE})
		}
	}
	return members
}

func (r *Reader) usableNodes() []usableNode {
	if r.usable == nil {
		for n := range r.snap.Nodes() {
			if n.GetMembership() != modelv1.Membership_MEMBERSHIP_PENDING && n.GetSpec().GetAvailability() != modelv1.Availability_AVAILABILITY_DRAIN {
				r.usable = append(r.usable, usableNode{schedule.NodeOf(n), n.GetMeta().GetCreatedAt()})
			}
		}
	}
	return r.usable
}

// Node implements [servicestatus.Facts].
func (r *Reader) Node(x id.ID) servicestatus.Node {
	node, known := r.nodes[x]
	if !known {
		if n := r.snap.Node(x); n != nil {
			node = servicestatus.Node{Name: display.NodeName(n), Status: n.GetStatus(), RebootedAt: display.LastReboot(r.snap, n)}
		}
		r.nodes[x] = node
	}
	return node
}

// Task implements [servicestatus.Facts].
func (r *Reader) Task(x id.ID) *controlv1.TaskView {
	v := display.Task(r.snap, r.snap.Task(x))
	r.reasons.AddTo(v)
	return v
}

// Template implements [servicestatus.Facts].
func (r *Reader) Template(svc *modelv1.Service, revision uint64) *modelv1.TaskTemplate {
	if r.revision.GetNumber() != revision {
		r.revision = r.snap.Revision(id.Of(svc.GetId()), revision)
	}
	return r.revision.GetTemplate()
}
