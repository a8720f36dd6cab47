package stats

import (
	"time"

	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Totals contains the values of a manager's counters.
type Totals struct {
	// Proposals counts the transactions that this manager proposed, by outcome. Propose
	// measures the time from the proposal to apply, for applied transactions only. A
	// retry after a conflict counts as another proposal.
	Proposals map[string]uint64
	Propose   meter.Histogram
	// Transactions counts the transactions of the log by the outcome of apply. Apply
	// measures the time for each entry.
	Transactions map[string]uint64
	Apply        meter.Histogram
	// Sessions is the number of open sessions. The other fields count their traffic.
	Sessions                                   int64
	Heartbeats, Reports, Messages, Assignments uint64
	// Confirmed measures the time from a heartbeat's arrival to its confirmation.
	Confirmed meter.Histogram
	// Issued counts certificates by role, Refused counts failed requests by call.
	Issued, Refused map[string]uint64
	// Rounds measures the rounds of the reconcile loop. Planned counts the services that
	// they planned, Dirty those of the last round, Dropped the units that conflicted.
	Rounds           meter.Histogram
	Planned, Dropped uint64
	Dirty            int64
}

// Read returns the current values of the counters.
func (c *Counters) Read() Totals {
	s := &c.sessions
	totals := Totals{
		Proposals: byOutcome(&c.proposals), Propose: c.propose.Read(),
		Transactions: byOutcome(&c.transactions), Apply: c.apply.Read(),
		Sessions: s.open.value(), Heartbeats: s.heartbeats.Value(), Reports: s.reports.Value(),
		Messages: s.messages.Value(), Assignments: s.assignments.Value(), Confirmed: s.confirmed.Read(),
		Issued: map[string]uint64{
			"worker":  c.issued[modelv1.Role_ROLE_WORKER].Value(),
			"manager": c.issued[modelv1.Role_ROLE_MANAGER].Value(),
		},
		Refused: map[string]uint64{"enroll": c.refused[enroll].Value(), "renew": c.refused[renew].Value()},
		Rounds:  c.rounds.Read(), Planned: c.planned.Value(), Dropped: c.dropped.Value(), Dirty: c.lastRound.value(),
	}
	return totals
}

func byOutcome(counters *[outcomes]meter.Counter) map[string]uint64 {
	out := make(map[string]uint64, outcomes)
	for i := range counters {
		out[outcomeNames[i]] = counters[i].Value()
	}
	return out
}

// ObjectCounts contains the number of objects by kind and state.
type ObjectCounts struct {
	// SickNodes has the cause for each sick node, by its name.
	SickNodes map[string]string
	// Objects has the number of objects in each table.
	Objects map[string]int
	// Tasks counts by observed state, Nodes by state, Availability by availability. Tasks
	// has "unknown" for tasks that had not ended when their node was lost. A task that waits for a cluster volume is "pending".
	Tasks, Nodes, Availability map[string]int
	// MissingTasks has the number of tasks that a service lacks, by its name, for the services that lack any.
	MissingTasks map[string]int
	// DownServices has a 1 for each service that needs tasks and has no running one, by its name. A task that runs for a
	// moment in a crash loop does not count.
	DownServices map[string]int
	// LoopbackTasks has the number of tasks whose published port answers only on loopback, by the name of their service.
	LoopbackTasks map[string]int
	// WithdrawnTasks has the number of tasks that keep running although they fail their health check, by the name of their service.
	WithdrawnTasks map[string]int
	// FailingAddresses has a 1 for each floating address that lacks a holder, or whose holder refuses a host port of running tasks.
	FailingAddresses map[string]int
	// CanaryAges has the seconds since the start of each update that needs a promotion, by the name of its service.
	CanaryAges map[string]int
	// ScheduledJobs has the jobs with a schedule, by name.
	ScheduledJobs map[string]ScheduledJob
	// UntrustedServices counts the services whose current settings have an image that the rules for images do not trust.
	UntrustedServices int
	// NextExpiry is the earliest expiry of all nodes' certificates; zero without one.
	NextExpiry time.Time
	// Certificates counts the nodes' current certificates: "good", "late" (the renewal is
	// overdue) or "expired".
	Certificates map[string]int
}

// CountObjects counts the objects of snap. It takes up to 20 ms for each 100,000 tasks. now is
// this host's clock, with which it checks certificates and schedules.
func CountObjects(snap *store.Snapshot, now time.Time) ObjectCounts {
	n := snap.Counts()
	c := ObjectCounts{
		Objects: map[string]int{
			"nodes": n.Nodes, "members": n.Members, "services": n.Services, "revisions": n.Revisions,
			"tasks": n.Tasks, "claims": n.Claims, "answered_requests": n.Answered, "deployments": n.Deployments,
		},
		Tasks: map[string]int{}, Nodes: map[string]int{}, Availability: map[string]int{},
		Certificates: map[string]int{"good": 0, "late": 0, "expired": 0},
	}
	for _, state := range nodeStates {
		c.Nodes[state] = 0
	}
	for _, a := range availabilities {
		c.Availability[a] = 0
	}
	lost := c.nodes(snap, now)
	c.services(snap)
	c.UntrustedServices = untrustedServices(snap)
	c.FailingAddresses = failingAddresses(snap)
	c.ScheduledJobs = scheduledJobs(snap, now)
	c.CanaryAges = canaryAges(snap, now)
	var states [1024 / 32]int // states are multiples of 32
	unknown := 0
	for t := range snap.Tasks() {
		if len(lost) > 0 && !t.Terminal() && lost[string(t.Node[:])] {
			unknown++
			continue
		}
		states[uint(countedState(snap, t))/32%uint(len(states))]++
	}
	c.Tasks["unknown"] = unknown
	for value := range modelv1.TaskState_name {
		if s := taskstate.State(value); s != modelv1.TaskState_TASK_STATE_REMOVE { // a desired state only
			c.Tasks[taskstate.Name(s)] = states[s/32]
		}
	}
	return c
}

var nodeStates = map[modelv1.NodeState]string{
	modelv1.NodeState_NODE_STATE_UNKNOWN: "unknown",
	modelv1.NodeState_NODE_STATE_DOWN:    "down",
	modelv1.NodeState_NODE_STATE_READY:   "ready",
}

var availabilities = map[modelv1.Availability]string{
	modelv1.Availability_AVAILABILITY_ACTIVE: "active",
	modelv1.Availability_AVAILABILITY_PAUSE:  "pause",
	modelv1.Availability_AVAILABILITY_DRAIN:  "drain",
}

// nodes counts the nodes and returns the ids of the lost ones.
func (c *ObjectCounts) nodes(snap *store.Snapshot, now time.Time) map[string]bool {
	lost := map[string]bool{}
	c.SickNodes = map[string]string{}
	for n := range snap.Nodes() {
		state := nodeStates[n.GetStatus().GetState()]
		if state == "" {
			state = "unknown" // the node has had no session
		}
		c.Nodes[state]++
		if a := availabilities[n.GetSpec().GetAvailability()]; a != "" {
			c.Availability[a]++
		} else {
			c.Availability["active"]++
		}
		if n.GetStatus().GetLostSince() != 0 {
			lost[string(n.GetId())] = true
		}
		if cause := sickness.OfNode(n.GetStatus()); cause != 0 {
			c.SickNodes[nodeName(n)] = sickness.Describe(cause).Name
		}
		c.certificate(n.GetCurrent(), now)
	}
	return lost
}

// certificate counts a node's current certificate. It ignores nil.
func (c *ObjectCounts) certificate(cert *modelv1.Certificate, now time.Time) {
	if cert.GetNotAfter() == 0 {
		return
	}
	end := time.Unix(0, cert.GetNotAfter())
	if c.NextExpiry.IsZero() || end.Before(c.NextExpiry) {
		c.NextExpiry = end
	}
	c.Certificates[string(nodefault.AgeOf(cert, now))]++
}
