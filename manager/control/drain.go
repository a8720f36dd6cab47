package control

import (
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func validateDrainDeadline(f *faults.List, what string, deadline int64) {
	d := time.Duration(deadline)
	f.Check(d <= clusterspec.MaxDrainDeadline, "%s %v: at most %v, or negative for never", what, d, clusterspec.MaxDrainDeadline)
}

func isDrained(n *modelv1.Node) bool {
	return n.GetSpec().GetAvailability() == modelv1.Availability_AVAILABILITY_DRAIN
}

// withRequestedRole returns a copy of n as it is after a change of its role.
func withRequestedRole(n *modelv1.Node) *modelv1.Node {
	n = proto.CloneOf(n)
	n.Role = n.GetSpec().GetRole()
	return n
}

// leaveBy returns the deadline of n, which has the spec that msg requests. snap has the node before the change.
//
// A request that evicts a task sets the deadline. Otherwise only a repeated command changes it. Without a deadline of its
// own, a repeated drain can only shorten the time, because its client may cut the power next.
func leaveBy(snap *store.Snapshot, n *modelv1.Node, msg *controlv1.UpdateNodeRequest) int64 {
	old, evictions := snap.Node(id.Of(n.GetId())), display.NewEvictions(snap)
	before, after := evictions.Staying(withRequestedRole(old)), evictions.Staying(withRequestedRole(n))
	drains := msg.GetAvailability() == modelv1.Availability_AVAILABILITY_DRAIN
	switch requested := requestedLeaveBy(snap, msg); {
	case isDrained(n) && !isDrained(old), slices.ContainsFunc(after, func(t *store.Task) bool { return !slices.Contains(before, t) }):
		return requested
	case len(after) == 0 && !isDrained(n):
		return 0
	case len(after) == 0, isDrained(n) && !drains:
		return old.GetLeaveBy()
	case msg.Deadline != nil && (drains || proto.Equal(n.GetSpec(), old.GetSpec())):
		return requested
	case drains:
		return min(old.GetLeaveBy(), requested)
	}
	return old.GetLeaveBy()
}

// requestedLeaveBy returns the log time at which the deadline of a request ends; 0 if tasks stop at once.
func requestedLeaveBy(snap *store.Snapshot, msg *controlv1.UpdateNodeRequest) int64 {
	deadline := snap.Cluster().GetSpec().GetDrainDeadline()
	if msg.Deadline != nil {
		deadline = msg.GetDeadline()
	}
	switch {
	case deadline < 0:
		return math.MaxInt64
	case deadline == 0:
		return 0
	}
	return snap.Now().UnixNano() + deadline
}

// leaveWarnings names the tasks that must leave the changed node n and find no other node. snap has the node before the change.
func leaveWarnings(snap *store.Snapshot, n *modelv1.Node) (warnings []string) {
	type place struct {
		service id.ID
		slot    uint64
	}
	n, leaving := withRequestedRole(n), make(map[place]bool)
	var services []id.ID
	for _, t := range display.NewEvictions(snap).Staying(n) {
		if t.Slot != 0 { // a task of a global service needs no other node
			leaving[place{t.Service, t.Slot}], services = true, append(services, t.Service)
		}
	}
	if len(services) == 0 {
		return nil
	}
	after, err := snap.Try(func(tx *store.Tx) error { return tx.PutNode(n) })
	if err != nil { // the change is made, so the request does not fail for a warning
		return nil
	}
	slices.SortFunc(services, id.Compare)
	preview := reconcile.NewPreview(after)
	var stranded sentences
	for _, x := range slices.Compact(services) {
		for _, step := range preview.Steps(x) {
			if o := outcomeOf(after, preview, step); o.problem() && leaving[place{x, step.Slot}] {
				stranded.add(outcome{"has no other node: " + o.obstacle, "have no other node: " + o.obstacle, o.obstacle}, stepName(after, step))
			}
		}
	}
	for _, e := range stranded.effects() {
		warnings = append(warnings, strings.TrimSuffix(e.GetText(), "."))
	}
	return warnings
}
