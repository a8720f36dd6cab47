package sim

import (
	"bytes"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A networkHost runs containers, with a model of the agent. Its containers outlive the managers.
type networkHost struct {
	id id.ID
	// lostTo is the step until which it reaches no manager.
	lostTo int
	// history and index are those of the assignments that it has applied.
	history []byte
	index   uint64
	// gone is true from the time when the managers know that the host is down until it has applied assignments again. After
	// a restore, they may then give its addresses to others.
	gone bool
	// replaced is the same, but a restore does not end it: other containers can have got the addresses of this host before.
	replaced bool
	// containers has the addresses of the containers by their tasks.
	containers map[id.ID][]store.Attachment
	// failed has the tasks whose container did not start.
	failed map[id.ID]bool
}

// seen returns the operation that records the state of a node, and the history that it has reported, if there is one.
func seen(n *modelv1.Node, state modelv1.NodeState, lostSince int64, history []byte) *logv1.Operation {
	status := &modelv1.NodeStatus{State: state}
	if state != modelv1.NodeState_NODE_STATE_READY {
		status.LostSince = lostSince
	}
	o := &logv1.NodeObservation{Node: n.GetId(), Status: status}
	if len(history) > 0 {
		o.Description = proto.CloneOf(n.GetDescription())
		o.Description.History = history
	}
	return &logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: o}}
}

// observeHosts records which hosts are in contact, as package dispatch does.
func (w *NetworkWorld) observeHosts(m *member, snap *store.Snapshot) {
	for _, h := range w.hosts {
		n := snap.Node(h.id)
		have, since := n.GetStatus().GetState(), n.GetStatus().GetLostSince()
		reported := bytes.Equal(h.history, n.GetDescription().GetHistory())
		switch {
		case w.now >= h.lostTo && (have != modelv1.NodeState_NODE_STATE_READY || !reported):
			w.submitOperations(m, seen(n, modelv1.NodeState_NODE_STATE_READY, 0, h.history))
		case w.now >= h.lostTo:
		case have == modelv1.NodeState_NODE_STATE_READY:
			w.submitOperations(m, seen(n, modelv1.NodeState_NODE_STATE_UNKNOWN, w.clock, nil))
		case have == modelv1.NodeState_NODE_STATE_UNKNOWN && w.clock-since >= int64(networkLease):
			w.submitOperations(m, seen(n, modelv1.NodeState_NODE_STATE_DOWN, since, nil))
		}
		if have == modelv1.NodeState_NODE_STATE_DOWN {
			h.gone, h.replaced = true, true
		}
	}
}

// stepHost applies the assignments that the leader has for a host. Managers without contact to it send none.
func (w *NetworkWorld) stepHost(h *networkHost) {
	if w.now < h.lostTo {
		return
	}
	if w.faulty() && w.rng.IntN(150) == 0 {
		h.lostTo = w.now + w.rng.IntN([]int{60, 60, 600}[w.rng.IntN(3)]) // a long loss is longer than the lease
		return
	}
	m := w.leader()
	if m == nil || m.paused() || !m.core.Status().LeaderReady || w.rng.IntN(3) > 0 {
		return
	}
	snap := m.machine.Snapshot()
	history := snap.Cluster().GetHistory()
	if len(history) == 0 || bytes.Equal(history, h.history) && snap.Index() < h.index {
		return
	}
	h.history, h.index, h.gone, h.replaced = history, snap.Index(), false, false
	for task := range h.containers {
		if t := snap.Task(task); t == nil || t.Terminal() || t.Node != h.id {
			delete(h.containers, task)
		}
	}
	for t := range snap.TasksByNode(h.id) {
		if h.containers[t.ID] == nil && w.faulty() && w.rng.IntN(8) == 0 { // so that updates are rolled back
			h.failed[t.ID] = true
		}
		switch {
		case t.Terminal():
		case t.Desired > taskstate.Running:
			delete(h.containers, t.ID)
			w.report(h, t, taskstate.Shutdown)
		case h.failed[t.ID]:
			w.report(h, t, taskstate.Failed)
		case snap.OnlyContinues(t) && h.containers[t.ID] == nil:
			w.report(h, t, taskstate.Orphaned)
		default:
			h.containers[t.ID] = t.Attachments
			if t.Observed < taskstate.Running {
				w.report(h, t, taskstate.Running)
			}
		}
	}
}

// report reports a task's state to the leader. The agent repeats it until a manager has the state.
func (w *NetworkWorld) report(h *networkHost, t *store.Task, state taskstate.State) {
	if m := w.leader(); m != nil && !m.paused() && w.rng.IntN(3) == 0 {
		w.submitOperations(m, &logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
			Task: t.ID.Bytes(), Node: h.id.Bytes(), Status: &modelv1.TaskStatus{State: state},
		}}})
	}
}

// served reports whether all tasks of all services run, except those that wait for a port of a host.
func (w *NetworkWorld) served() bool {
	snap := w.newest()
	for svc := range snap.Services() {
		service, _ := id.FromBytes(svc.GetId()) // the store accepts only valid ids
		missing := svc.GetSpec().GetReplicated().GetReplicas()
		for t := range snap.TasksByService(service) {
			switch {
			case t.Terminal(), t.Node.IsZero() && t.Desired > taskstate.Running:
			case t.Desired > taskstate.Running, t.Observed != taskstate.Running && !strings.Contains(t.Reason, " port "):
				return false
			default:
				missing--
			}
		}
		if svc.GetRemoving() || missing != 0 {
			return false
		}
	}
	return true
}

// describeTasks returns the services and tasks of the newest state.
func (w *NetworkWorld) describeTasks() (out string) {
	snap := w.newest()
	for svc := range snap.Services() {
		out += fmt.Sprintf("\n  service %s: %d replicas, removing %v, update %v", svc.GetSpec().GetName(), svc.GetSpec().GetReplicated().GetReplicas(), svc.GetRemoving(), svc.GetUpdate().GetState())
	}
	for t := range snap.Tasks() {
		if !t.Terminal() {
			out += fmt.Sprintf("\n  task %s on %s: %v, want %v %s", t.ID.Short(), t.Node.Short(), t.Observed, t.Desired, t.Reason)
		}
	}
	return out
}

// check checks the invariants for the newest state.
func (w *NetworkWorld) check() {
	snap := w.newest()
	if snap.Index() == w.checked || snap.Cluster() == nil {
		return
	}
	w.checked = snap.Index()
	w.count(snap)
	w.checkRanges(snap)
	w.checkPorts(snap)
	w.checkAddresses(snap)
}

// count counts the situations in a state.
func (w *NetworkWorld) count(snap *store.Snapshot) {
	for n := range snap.Networks() {
		if len(n.GetSpec().GetSubnets()) == 0 && len(n.GetSubnets()) > 1 {
			w.Reached[Grown]++
		}
	}
	for svc := range snap.Services() {
		if svc.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED {
			w.Reached[RolledBack]++
		}
	}
	for _, h := range w.hosts {
		for task := range h.containers {
			if t := snap.Task(task); t != nil && snap.Node(t.Node).GetStatus().GetLostSince() != 0 && snap.Service(t.Service).GetRemoving() {
				w.Reached[Abandoned]++
			}
		}
	}
}

// checkRanges checks that no two networks have subnets in one range of 256 addresses.
func (w *NetworkWorld) checkRanges(snap *store.Snapshot) {
	networks := map[netip.Prefix]id.ID{}
	for n := range snap.Networks() {
		owner, _ := id.FromBytes(n.GetId()) // the store accepts only valid ids
		for _, text := range n.GetSubnets() {
			subnet := netip.MustParsePrefix(text)
			for block := netip.PrefixFrom(subnet.Addr(), 24).Masked(); subnet.Overlaps(block); block = netip.PrefixFrom(next(block), 24) {
				if other, taken := networks[block]; taken && other != owner {
					w.fail("networks %s and %s have addresses in %s", owner, other, block)
				}
				networks[block] = owner
			}
		}
	}
}

// next returns the address after a range of 256 addresses.
func next(block netip.Prefix) netip.Addr {
	a := block.Addr().As4()
	if a[2]++; a[2] == 0 {
		a[1]++
	}
	return netip.AddrFrom4(a)
}

// checkPorts checks that no two services publish one port, unless both do so only on the hosts of their tasks.
func (w *NetworkWorld) checkPorts(snap *store.Snapshot) {
	everyNode := map[string]string{}
	for svc := range snap.Services() {
		for _, p := range svc.GetSpec().GetPorts() {
			if svc.GetRemoving() {
				continue
			}
			if other, taken := everyNode[store.PortKey(p)]; taken {
				w.fail("the services %s and %s publish port %s", svc.GetSpec().GetName(), other, store.PortKey(p))
			}
			everyNode[store.PortKey(p)] = svc.GetSpec().GetName()
		}
	}
	for svc := range snap.Services() {
		service, _ := id.FromBytes(svc.GetId())
		for _, p := range snap.Revision(service, svc.GetTarget()).GetTemplate().GetHostPorts() {
			// A service that was rolled back can publish a port in both ways.
			if other, taken := everyNode[store.PortKey(p)]; taken && other != svc.GetSpec().GetName() && !svc.GetRemoving() {
				w.fail("service %s publishes port %s on the hosts of its tasks, and service %s on every node", svc.GetSpec().GetName(), store.PortKey(p), other)
			}
		}
	}
}

// checkAddresses checks that no two tasks or services have one address, and that no new one has that of a container.
func (w *NetworkWorld) checkAddresses(snap *store.Snapshot) {
	holders, isNew := map[netip.Addr]id.ID{}, map[netip.Addr]bool{}
	hold := func(owner id.ID, all []store.Attachment, created uint64) {
		for _, a := range all {
			if other, taken := holders[a.Addr()]; taken {
				w.fail("%s and %s have the address %s", owner, other, a.Addr())
			}
			holders[a.Addr()], isNew[a.Addr()] = owner, created > w.restored
			if last, used := w.owners[a.Addr()]; used && last != owner {
				w.Reached[Reused]++
			}
			w.owners[a.Addr()] = owner
		}
	}
	for t := range snap.Tasks() {
		if !t.Terminal() {
			hold(t.ID, t.Attachments, t.CreatedIndex)
		}
		if strings.Contains(t.Reason, "since the swarm was restored") {
			w.Reached[Waited]++
		}
	}
	for svc := range snap.Services() {
		service, _ := id.FromBytes(svc.GetId())
		hold(service, store.AttachmentsFromProto(svc.GetVirtualAddresses()), svc.GetMeta().GetCreatedIndex())
	}
	used := map[netip.Addr]id.ID{}
	for _, h := range w.hosts {
		for _, task := range slices.SortedFunc(maps.Keys(h.containers), id.Compare) {
			for _, a := range h.containers[task] {
				if other, taken := used[a.Addr()]; taken && !h.replaced {
					w.fail("the containers of tasks %s and %s have the address %s", task, other, a.Addr())
				}
				if !h.replaced {
					used[a.Addr()] = task
				}
				if owner := holders[a.Addr()]; isNew[a.Addr()] && owner != task && !h.gone {
					w.fail("%s got the address %s, which the container of task %s has, %v after the restore", owner, a.Addr(), task, time.Duration(w.clock-snap.Cluster().GetHistoryAt()))
				}
			}
		}
	}
}
