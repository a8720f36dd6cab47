package reconcile

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Loss is what the failure of a node does to one service.
type Loss struct {
	Service id.ID
	// Running counts the slots whose task runs now, and Lost those of them on the node.
	Running, Lost int
	// Waiting counts the lost slots that get no task on another node. Reason is that of the first one, and can be empty.
	Waiting int
	Reason  string
	// OnlyPerNodeLimit is true if the waiting slots lack nothing but a node for one more replica, as in each global service.
	OnlyPerNodeLimit bool
}

// PreviewLoss returns what the loop would do if node became Down, for each service that runs there, except jobs.
func PreviewLoss(snap *store.Snapshot, node id.ID) (losses []Loss, err error) {
	down := &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: snap.Now().UnixNano()}
	after, err := snap.Try(func(tx *store.Tx) error { return tx.NodeSeen(&logv1.NodeObservation{Node: node.Bytes(), Status: down}) })
	if err != nil {
		return nil, err
	}
	p := NewPreview(after)
	p.round.lost = node
	ordinary, exclusive := make(map[id.ID]bool), make(map[id.ID]bool)
	for t := range snap.Tasks() {
		waits := t.HoldsReplica() && t.Node.IsZero() // the loop plans it in the same round, which affects the places of others
		if !waits && (t.Node != node || !runsNow(t)) {
			continue
		}
		switch spec := snap.Service(t.Service).GetSpec(); {
		case servicemode.IsJob(spec):
		case spec.GetExclusive():
			exclusive[t.Service] = true
		default:
			ordinary[t.Service] = true
		}
	}
	for _, services := range []map[id.ID]bool{ordinary, exclusive} { // exclusive slots wait for the end of the lease
		for _, service := range p.round.withDataFirst(sortedIDs(services)) {
			if l := p.loss(service); l.Lost > 0 {
				losses = append(losses, l)
			}
		}
	}
	return losses, nil
}

func runsNow(t *store.Task) bool { return t.HoldsReplica() && t.Observed == taskstate.Running }

func (p *Preview) loss(service id.ID) Loss {
	snap, steps := p.round.snap, make(map[uint64]Step)
	for _, step := range p.Steps(service) {
		if step.Starts && step.Slot != 0 {
			steps[step.Slot] = step
		}
	}
	l, seen := Loss{Service: service, OnlyPerNodeLimit: true}, make(map[slotKey]bool)
	for t := range snap.TasksByService(service) {
		if !t.Available() || t.Node != p.round.lost && !p.isReady(t.Node) || seen[slotOf(t)] {
			continue
		}
		seen[slotOf(t)] = true
		if l.Running++; t.Node != p.round.lost {
			continue
		}
		l.Lost++
		if obstacle := p.round.plannerOf(service).groupInSlot(t.Revision, t.Slot).Storage.Obstacle; obstacle != "" { // a successor waits too
			l.Waiting, l.Reason, l.OnlyPerNodeLimit = l.Waiting+1, cmp.Or(l.Reason, obstacle), false
		} else if step := steps[t.Slot]; step.Node.IsZero() && !p.hasSuccessorElsewhere(t) {
			l.Waiting, l.Reason = l.Waiting+1, cmp.Or(l.Reason, step.Reason)
			l.OnlyPerNodeLimit = l.OnlyPerNodeLimit && p.fitsWithoutPerNodeLimit(t)
		}
	}
	return l
}

// isReady reports whether the last reports about the tasks of a node still hold.
func (p *Preview) isReady(node id.ID) bool {
	return p.round.snap.Node(node).GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY
}

func (p *Preview) hasSuccessorElsewhere(t *store.Task) bool {
	return slices.ContainsFunc(slotTasks(p.round.snap, t.Service, slotOf(t)), func(o *store.Task) bool { return isPlaced(o) && p.isReady(o.Node) })
}

func (p *Preview) fitsWithoutPerNodeLimit(t *store.Task) bool {
	if t.Slot == 0 {
		return true
	}
	g, candidates := p.round.plannerOf(t.Service).requirements(t.Revision, t.Slot)
	if g.MaxPerNode == 0 {
		return false
	}
	g.MaxPerNode = 0
	return slices.ContainsFunc(candidates, func(node id.ID) bool {
		reason, _ := p.round.scheduler().Refusal(g, node)
		return reason == ""
	})
}
