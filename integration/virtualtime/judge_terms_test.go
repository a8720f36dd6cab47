package virtualtime

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// never is the Node.leave_by of a drain without a deadline.
const never = math.MaxInt64

// A slot is the place of one replica: a number, or a node of a global service.
type slot struct {
	service, node id.ID
	number        uint64
}

func slotOf(t *store.Task) slot {
	if t.Slot == 0 {
		return slot{service: t.Service, node: t.Node}
	}
	return slot{service: t.Service, number: t.Slot}
}

func (sl slot) global() bool { return sl.number == 0 }

func (sl slot) name(s *store.Snapshot) string {
	name := s.Service(sl.service).GetSpec().GetName()
	if sl.global() {
		return name + "." + hostnameOf(s, sl.node)
	}
	return fmt.Sprintf("%s.%d", name, sl.number)
}

// tasks returns the tasks of the slot for which want holds, oldest first.
func (sl slot) tasks(s *store.Snapshot, want func(*store.Snapshot, *store.Task) bool) (found []*store.Task) {
	for t := range s.TasksBySlot(sl.service, sl.number) {
		if slotOf(t) == sl && want(s, t) {
			found = append(found, t)
		}
	}
	return found
}

func (sl slot) has(s *store.Snapshot, want func(*store.Snapshot, *store.Task) bool) bool {
	return len(sl.tasks(s, want)) > 0
}

// slotsOf returns the slots of a service that are not being removed.
func slotsOf(s *store.Snapshot, service id.ID) (slots []slot) {
	for t := range s.TasksByService(service) {
		if isKept(s, t) && !slices.Contains(slots, slotOf(t)) {
			slots = append(slots, slotOf(t))
		}
	}
	return slots
}

func isKept(_ *store.Snapshot, t *store.Task) bool {
	return t.Desired != modelv1.TaskState_TASK_STATE_REMOVE
}

func nodeState(s *store.Snapshot, node id.ID) modelv1.NodeState {
	return s.Node(node).GetStatus().GetState()
}

// serves reports whether t answers requests, as far as the managers know.
func serves(s *store.Snapshot, t *store.Task) bool {
	return t != nil && t.Desired == running && t.Observed == running && nodeState(s, t.Node) != down
}

// isReleased reports whether the node of t is to run it.
func isReleased(t *store.Task) bool { return t != nil && t.Desired == running && !t.Node.IsZero() }

// occupiesNode reports whether the container of t can use memory and ports, now or without a further decision.
func occupiesNode(t *store.Task) bool { return !t.Node.IsZero() && !t.Terminal() && !t.Held() }

// hasNoLease reports whether t belongs to an exclusive service, and its container has surely ended.
func hasNoLease(s *store.Snapshot, t *store.Task) bool {
	return s.Service(t.Service).GetSpec().GetExclusive() && t.CreatedIndex <= s.LeaseEnded(t.Node)
}

func lacksNode(_ *store.Snapshot, t *store.Task) bool { return t.Desired == running && t.Node.IsZero() }

func templateOf(s *store.Snapshot, t *store.Task) *modelv1.TaskTemplate {
	return s.Revision(t.Service, t.Revision).GetTemplate()
}

// satisfies reports whether a node satisfies the constraints of a template. It knows onWorkers and "node.labels.KEY == VALUE".
func satisfies(n *modelv1.Node, tpl *modelv1.TaskTemplate) bool {
	return !slices.ContainsFunc(tpl.GetPlacement().GetConstraints(), func(constraint string) bool {
		if constraint == onWorkers {
			return n.GetRole() != asWorker
		}
		key, value, _ := strings.Cut(strings.TrimPrefix(constraint, "node.labels."), " == ")
		return n.GetSpec().GetLabels()[key] != value
	})
}

// acceptsTasks reports whether a node gets new tasks.
func acceptsTasks(n *modelv1.Node) bool {
	a := n.GetSpec().GetAvailability()
	return n.GetStatus().GetState() == ready && a != drainedNode && a != pausedNode && !shutsDown(n)
}

func shutsDown(n *modelv1.Node) bool {
	return n.GetStatus().GetFarewell() == modelv1.Farewell_FAREWELL_HOST_DOWN
}

// mustLeave reports whether the node of t is drained or does not satisfy its constraints.
func mustLeave(s *store.Snapshot, t *store.Task) bool {
	n := s.Node(t.Node)
	return n.GetSpec().GetAvailability() == drainedNode || !satisfies(n, templateOf(s, t))
}

// isStranded reports whether no other node is meant for the slot of t: each is drained, or excluded by its revision and by the
// target of an update that is not paused.
func isStranded(s *store.Snapshot, t *store.Task) bool {
	svc := s.Service(t.Service)
	target := s.Revision(t.Service, svc.GetTarget()).GetTemplate()
	return slotOf(t).global() || !slices.ContainsFunc(slices.Collect(s.Nodes()), func(n *modelv1.Node) bool {
		return id.Of(n.GetId()) != t.Node && n.GetSpec().GetAvailability() != drainedNode &&
			(satisfies(n, templateOf(s, t)) || !isPaused(svc) && satisfies(n, target))
	})
}

// policiesOf returns the policies that can apply to a replacement. During a rollback, a drain can follow either.
func policiesOf(s *store.Snapshot, svc *modelv1.Service) []*modelv1.UpdateConfig {
	state := svc.GetUpdate().GetState()
	if state == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED || state == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED || rollbackIsDue(s, svc) {
		return []*modelv1.UpdateConfig{svc.GetSpec().GetUpdate(), svc.GetSpec().GetRollback()}
	}
	return []*modelv1.UpdateConfig{svc.GetSpec().GetUpdate()}
}

// rollbackIsDue reports whether a failure rolls an update back. The leader commits the first tasks of that rollback before
// the record of the service.
func rollbackIsDue(s *store.Snapshot, svc *modelv1.Service) bool {
	return svc.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_UPDATING && svc.GetSpec().GetUpdate().GetFailureAction() == rollsBack &&
		slices.ContainsFunc(slices.Collect(s.TasksByService(id.Of(svc.GetId()))), func(t *store.Task) bool {
			return t.Revision == svc.GetTarget() && hasFailed(t)
		})
}

func hasFailed(t *store.Task) bool {
	return t.Observed == modelv1.TaskState_TASK_STATE_FAILED || t.Observed == modelv1.TaskState_TASK_STATE_REJECTED
}

func isPaused(svc *modelv1.Service) bool {
	state := svc.GetUpdate().GetState()
	return state == modelv1.UpdateState_UPDATE_STATE_PAUSED || state == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED
}

func isUpdating(svc *modelv1.Service) bool {
	state := svc.GetUpdate().GetState()
	return state == modelv1.UpdateState_UPDATE_STATE_UPDATING || state == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED
}

// shortage returns what a node lacks to run all the templates at once, or "".
func shortage(n *modelv1.Node, templates []*modelv1.TaskTemplate) string {
	free, ports := n.GetDescription().GetResources().GetMemoryBytes(), make(map[uint32]bool)
	for _, tpl := range templates {
		free -= tpl.GetReservations().GetMemoryBytes()
		for _, p := range tpl.GetHostPorts() {
			if ports[p.GetPublished()] {
				return fmt.Sprint("a second port ", p.GetPublished())
			}
			ports[p.GetPublished()] = true
		}
	}
	if free < 0 {
		return fmt.Sprintf("%d MiB of memory", -free>>20)
	}
	return ""
}
