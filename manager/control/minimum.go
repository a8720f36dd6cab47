package control

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// evictedBy returns the tasks that msg asks to leave n: all of them in a drain, even a repeated one, and otherwise those that the
// change evicts. n has the spec that msg requests, and snap has the node before the change.
func evictedBy(snap *store.Snapshot, n *modelv1.Node, msg *controlv1.UpdateNodeRequest) []*store.Task {
	evictions := display.NewEvictions(snap)
	tasks := evictions.Staying(withRequestedRole(n))
	if msg.GetAvailability() == modelv1.Availability_AVAILABILITY_DRAIN {
		return tasks
	}
	before := evictions.Staying(withRequestedRole(snap.Node(id.Of(n.GetId()))))
	return slices.DeleteFunc(tasks, func(t *store.Task) bool { return slices.Contains(before, t) })
}

// leaveForced returns that field for n, which has the spec that msg requests. snap has the node before the change. Force applies
// to the tasks that must leave now, so it ends with the first request after they have left, and with one that evicts more tasks.
func leaveForced(snap *store.Snapshot, n *modelv1.Node, msg *controlv1.UpdateNodeRequest) bool {
	if !msg.GetForce() && !n.GetLeaveForced() {
		return false
	}
	evictions := display.NewEvictions(snap)
	before, after := evictions.Staying(withRequestedRole(snap.Node(id.Of(n.GetId())))), evictions.Staying(withRequestedRole(n))
	evictsMore := slices.ContainsFunc(after, func(t *store.Task) bool { return !slices.Contains(before, t) })
	return len(after) > 0 && (msg.GetForce() || !evictsMore)
}

// A shortfall is a service that a change of a node would take below its minimum of available tasks.
type shortfall struct {
	service *modelv1.Service
	lowest  uint64
	// onlyWarns is true with force, and for the service of a team: a team must not be able to block the maintenance of a node.
	onlyWarns bool
	// needsTime is true if the minimum would hold if the tasks could wait for their successors.
	needsTime bool
}

func (s shortfall) String() string {
	spec := s.service.GetSpec()
	return fmt.Sprintf("service %s would have %d of %d tasks available, and has --min-available %d",
		spec.GetName(), s.lowest, spec.GetReplicated().GetReplicas(), spec.GetMinAvailable())
}

// servicesWithMinimum returns the services of tasks that have a minimum of available tasks, by id.
func servicesWithMinimum(snap *store.Snapshot, tasks []*store.Task) []id.ID {
	services := make(map[id.ID]bool)
	for _, t := range tasks {
		if svc := snap.Service(t.Service); svc.GetSpec().GetMinAvailable() > 0 && !svc.GetRemoving() {
			services[t.Service] = true
		}
	}
	return slices.SortedFunc(maps.Keys(services), id.Compare)
}

// shortfalls returns the services that the change of node x in tx takes below their minimum. It makes tx depend on the other nodes
// of these services, so that the second of two concurrent drains sees the first.
func shortfalls(tx *store.Tx, x id.ID, msg *controlv1.UpdateNodeRequest) (found []shortfall, err error) {
	base, n := tx.Base(), tx.Node(x)
	services := servicesWithMinimum(base, evictedBy(base, n, msg))
	if len(services) == 0 {
		return nil, nil
	}
	changed := withRequestedRole(n)
	changed.Meta = base.Node(x).GetMeta()
	after, err := base.Try(func(tx *store.Tx) error { return tx.PutNode(changed) })
	if err != nil {
		return nil, err
	}
	preview, expected := reconcile.NewPreview(after), map[id.ID]bool{x: true, {}: true}
	for _, service := range services {
		for t := range base.TasksByService(service) {
			if t.HoldsReplica() && !expected[t.Node] {
				expected[t.Node] = true
				tx.Expect(store.KindNode, t.Node.Bytes(), base.Version(store.KindNode, t.Node.Bytes()))
			}
		}
		d := orchestrate.Departure{Node: x, Homeless: make(map[uint64]bool)}
		for _, step := range preview.Steps(service) {
			d.Homeless[step.Slot] = d.Homeless[step.Slot] || outcomeOf(after, preview, step).problem()
		}
		svc := base.Service(service)
		minimum := svc.GetSpec().GetMinAvailable()
		withTime, interrupts := preview.LowestAvailable(service, d)
		d.AtOnce = n.GetLeaveBy() <= after.Now().UnixNano()
		if lowest, ok := preview.LowestAvailable(service, d); ok && lowest < minimum {
			found = append(found, shortfall{service: svc, lowest: lowest,
				onlyWarns: n.GetLeaveForced() || base.TeamOfService(service) != nil, needsTime: !interrupts || withTime >= minimum})
		}
	}
	slices.SortFunc(found, func(a, b shortfall) int {
		return strings.Compare(a.service.GetSpec().GetName(), b.service.GetSpec().GetName())
	})
	return found, nil
}

// checkMinimums refuses the change of node x in tx if it takes a service below its minimum of available tasks.
func checkMinimums(tx *store.Tx, x id.ID, msg *controlv1.UpdateNodeRequest) (warnings []string, err error) {
	found, err := shortfalls(tx, x, msg)
	var refusals []string
	hint := ""
	for _, s := range found {
		if s.onlyWarns {
			warnings = append(warnings, s.String())
			continue
		}
		refusals = append(refusals, s.String())
		if service := s.service.GetSpec().GetName(); !s.needsTime && hint == "" {
			hint = fmt.Sprintf(`see "ctl explain %s"; to stop the tasks anyway, use "ctl node update" with --force`, service)
		}
	}
	if len(refusals) == 0 {
		return warnings, err
	}
	if hint == "" {
		hint = `without a deadline, all tasks stop at once; use "ctl node update" with --deadline 2m, or with --force`
	}
	return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the tasks cannot leave node %s: %s", display.NodeName(tx.Node(x)), strings.Join(refusals, "; ")), hint)
}

// hasSoftDeadline reports whether a minimum of available tasks can keep a task on n after the deadline.
func hasSoftDeadline(snap *store.Snapshot, n *modelv1.Node) bool {
	services := servicesWithMinimum(snap, display.NewEvictions(snap).Staying(withRequestedRole(n)))
	return !n.GetLeaveForced() && slices.ContainsFunc(services, func(x id.ID) bool { return snap.TeamOfService(x) == nil })
}

// checkMinimum refuses a new minimum of available tasks that would block all planned work. Scaling ignores a stored minimum, so it
// only causes a warning. So does a minimum of 0 that the swarm cannot store yet.
func (a *admission) checkMinimum() error {
	name, minimum, replicas := a.spec.GetName(), a.spec.GetMinAvailable(), a.spec.GetReplicated().GetReplicas()
	if err := servicespec.CheckMinimum(a.old.GetSpec(), a.spec); err != nil {
		return err
	}
	if a.spec.GetMayStopLastTask() && a.tx.Base().FeatureLevel() < featurelevel.Seventh {
		a.spec.MayStopLastTask = false
		a.warnings = append(a.warnings, fmt.Sprintf("service %s has no minimum, but planned work keeps its last available task until the swarm has feature level %d; "+
			"repeat --min-available 0 then, or use --update-parallelism 0", name, featurelevel.Seventh))
	}
	if replicas > 0 && replicas <= minimum {
		a.warnings = append(a.warnings, fmt.Sprintf("service %s has --min-available %d and --replicas %d, so updates and drains cannot stop an available task; "+
			"to allow that: ctl service update --min-available %d %[1]s", name, minimum, replicas, replicas-1))
	}
	return nil
}
