package events

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	stateReady = modelv1.NodeState_NODE_STATE_READY
	stateDown  = modelv1.NodeState_NODE_STATE_DOWN
)

// node adds the events of a changed node record.
func (eb *eventBuilder) node(x id.ID, old, n *modelv1.Node) {
	switch {
	case old == nil && n == nil:
		return
	case old == nil:
		attributes := map[string]string{"role": roleName(n.GetSpec().GetRole())}
		if from := n.GetJoinedFrom(); from != "" {
			attributes["address"] = from
		}
		eb.add(eb.nodeEntry(x), "create", "", attributes)
	case n == nil:
		eb.add(eb.nodeEntry(x), "remove", "", map[string]string{"state": nodeState(old)})
		return
	}
	if old != nil {
		eb.nodeEdit(x, old, n)
	}
	eb.nodeStatus(x, old, n)
	eb.nodeCertificate(x, old, n)
	eb.nodeAddresses(x, old.GetDescription().GetFloatingAddresses(), n.GetDescription().GetFloatingAddresses())
}

// nodeAddresses adds an event for each floating address that a node begins or ceases to report.
func (eb *eventBuilder) nodeAddresses(x id.ID, was, is []string) {
	add := func(action string, addresses, except []string) {
		for _, a := range addresses {
			if !slices.Contains(except, a) {
				eb.add(eb.nodeEntry(x), action, "", map[string]string{"address": a})
			}
		}
	}
	add("address-released", was, is)
	add("address-taken", is, was)
}

// nodeCertificate adds events for revoked certificates and for a node that waits for approval
// of its next certificate.
func (eb *eventBuilder) nodeCertificate(x id.ID, old, n *modelv1.Node) {
	if n.GetRevoked() > old.GetRevoked() {
		eb.add(eb.nodeEntry(x), "revoke", "", map[string]string{"generation": decimal(n.GetRevoked())})
	}
	is, was := n.GetWait(), old.GetWait()
	switch {
	case is == nil || is.GetVerdict() == was.GetVerdict() && string(is.GetKey()) == string(was.GetKey()):
	case is.GetVerdict() == modelv1.RenewalWait_VERDICT_UNSPECIFIED:
		eb.add(eb.nodeEntry(x), "pending", is.GetReason(), map[string]string{"address": is.GetFrom()})
	case is.GetVerdict() == modelv1.RenewalWait_VERDICT_ACCEPTED:
		eb.add(eb.nodeEntry(x), "accept", is.GetReason(), nil)
	case is.GetVerdict() == modelv1.RenewalWait_VERDICT_REJECTED:
		eb.add(eb.nodeEntry(x), "reject", is.GetReason(), nil)
	}
}

// nodeStatus adds events for the state, the clock and the detection of a clone.
func (eb *eventBuilder) nodeStatus(x id.ID, old, n *modelv1.Node) {
	was, is := old.GetStatus(), n.GetStatus()
	attributes := make(map[string]string)
	addChange(attributes, "state", nodeState(old), nodeState(n))
	if len(attributes) > 0 && is != nil {
		eb.add(eb.nodeEntry(x), nodeState(n), is.GetMessage(), attributes)
	}
	eb.nodeClock(x, was, is)
	switch twin, before := len(is.GetTwinBoot()) > 0, len(was.GetTwinBoot()) > 0; {
	case twin && !before:
		eb.add(eb.nodeEntry(x), "clone", is.GetMessage(), map[string]string{"address": is.GetObservedAddress(), "other": is.GetTwinAddress()})
	case before && !twin && is != nil:
		eb.add(eb.nodeEntry(x), "clone", "only one machine has connected recently", nil)
	}
}

// nodeClock adds an event if the recorded clock difference between the node and the swarm
// changes.
func (eb *eventBuilder) nodeClock(x id.ID, was, is *modelv1.NodeStatus) {
	switch off := is.GetClockAhead(); {
	case off != 0 && off != was.GetClockAhead():
		eb.add(eb.nodeEntry(x), "clock", ClockMessage(is), map[string]string{"ahead": time.Duration(off).String()})
	case off == 0 && was.GetClockAhead() != 0 && is != nil:
		eb.add(eb.nodeEntry(x), "clock", "its clock agrees with the swarm's clock again", map[string]string{"ahead": "0s"})
	}
}

// ClockMessage describes the clock difference of a node, or returns "" if there is none.
func ClockMessage(s *modelv1.NodeStatus) string {
	by, err := id.FromBytes(s.GetClockBy())
	if s.GetClockAhead() == 0 || err != nil {
		return ""
	}
	return fmt.Sprintf("its clock is %s the swarm's clock, according to manager %s", rpc.FormatClockDifference(time.Duration(s.GetClockAhead())), by.Short())
}

// nodeEdit adds an event for changes by an operator, or for a new version, address or
// host name.
func (eb *eventBuilder) nodeEdit(x id.ID, old, n *modelv1.Node) {
	attributes := make(map[string]string)
	was, is := old.GetSpec(), n.GetSpec()
	addChange(attributes, "name", was.GetName(), is.GetName())
	addChange(attributes, "role", roleName(was.GetRole()), roleName(is.GetRole()))
	addChange(attributes, "availability", availability(was), availability(is))
	addLabelChanges(attributes, was.GetLabels(), is.GetLabels())
	if d := old.GetDescription(); d.GetVersion() != "" { // the first description is not a change
		addChange(attributes, "version", d.GetVersion(), n.GetDescription().GetVersion())
		addChange(attributes, "address", d.GetAddress(), n.GetDescription().GetAddress())
		addChange(attributes, "hostname", d.GetHostname(), n.GetDescription().GetHostname())
	}
	if len(attributes) > 0 {
		reason := ""
		if n.GetRoleReason() != old.GetRoleReason() {
			reason = n.GetRoleReason()
		}
		eb.add(eb.nodeEntry(x), "update", reason, attributes)
	}
}

// member adds events for new and removed managers and for changed addresses. The reason
// is set if the swarm demoted the manager itself. The first manager of a swarm causes no
// event.
func (eb *eventBuilder) member(c store.Change) {
	old, m := memberOf(eb.before, c), memberOf(eb.after, c)
	attributes := map[string]string{"address": m.GetAddress()}
	switch {
	case store.IsWitness(m), store.IsWitness(old):
		attributes = make(map[string]string)
		addChange(attributes, "witness", witnessState(old), witnessState(m))
		if len(attributes) > 0 {
			eb.add(eb.nodeEntry(c.Node), "update", "", attributes)
		}
	case m.GetVoter() && !old.GetVoter():
		if eb.before.Node(c.Node) != nil {
			eb.add(eb.nodeEntry(c.Node), "promote", "", attributes)
		}
	case m == nil && old != nil:
		eb.add(eb.nodeEntry(c.Node), "demote", eb.after.Node(c.Node).GetRoleReason(), map[string]string{"address": old.GetAddress()})
	case old != nil && old.GetAddress() != m.GetAddress():
		delete(attributes, "address")
		addChange(attributes, "manager.address", old.GetAddress(), m.GetAddress())
		eb.add(eb.nodeEntry(c.Node), "update", "", attributes)
	}
}

// witnessState formats the state of a witness for users.
func witnessState(m *modelv1.Member) string {
	switch {
	case m == nil:
		return "no"
	case m.GetVoter():
		return "votes"
	}
	return "does not vote"
}

func memberOf(snap *store.Snapshot, c store.Change) *modelv1.Member {
	raftID, ok := store.ParseMemberKey(c.Key)
	if !ok {
		return nil
	}
	return snap.Member(raftID)
}

// nodeState formats the state of a node for users.
func nodeState(n *modelv1.Node) string {
	switch n.GetStatus().GetState() {
	case stateReady:
		return "ready"
	case stateDown:
		return "down"
	}
	return "unknown"
}

func roleName(r modelv1.Role) string {
	if r == modelv1.Role_ROLE_MANAGER {
		return "manager"
	}
	return "worker"
}

func availability(spec *modelv1.NodeSpec) string {
	if a := spec.GetAvailability(); a != modelv1.Availability_AVAILABILITY_UNSPECIFIED {
		return enumText(a.String(), "AVAILABILITY_")
	}
	return "active"
}

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }
