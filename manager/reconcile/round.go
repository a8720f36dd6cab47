package reconcile

import (
	"cmp"
	"log/slog"
	"net/netip"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/reap"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A round plans services on one snapshot and collects the units to commit.
type round struct {
	Config
	snap      *store.Snapshot
	now       time.Time
	clock     time.Time
	nodes     map[id.ID]*nodeFacts
	planNodes map[id.ID]orchestrate.Node
	reapNodes map[id.ID]reap.Node
	groups    map[revision]*schedule.Group
	board     *schedule.Board // created on first use
	// prospects and leavingNodes contain the results of prospect and leaving.
	prospects    map[refusalKey]orchestrate.Prospect
	leavingNodes map[id.ID]orchestrate.Prospect
	// stoppingExcesses contains the results of stoppingExcess, by team.
	stoppingExcesses map[string]string
	// hasFaultyNodes is true if a node is sick, has a condition or strands its tasks.
	hasFaultyNodes bool
	// hasBrokenPairs is true if two nodes cannot exchange packets, and neither is unreachable.
	hasBrokenPairs bool
	// suspects are the last choices of all services, each with the result of lastSick.
	suspects map[id.ID]int64
	// knownRefuges contains the results of refuges.
	knownRefuges map[refusalKey][]id.ID
	// networks contains the free addresses of the networks that the round has used.
	networks map[id.ID]*networkAddresses
	// newVolumes contains the volumes that the round pins, by name.
	newVolumes map[string]schedule.Volume
	// storageIndex is the result of storage.
	storageIndex *storageIndex
	// inventories contains the results of inventory. They are not in nodes, because a new image does not change any plan.
	inventories map[id.ID]*modelv1.ImageInventory
	// lost is a node whose leases a preview counts as ended, or zero.
	lost id.ID
	// withUnknownVolumes and withUnknownTasks are created on first use.
	withUnknownVolumes, withUnknownTasks *silentNodes
	// lastAddresses belongs to the watcher.
	lastAddresses map[id.ID]netip.Addr
	// decidedStops belongs to the watcher too.
	decidedStops map[id.ID]map[id.ID]time.Time

	// plans contain the changes of tasks, records the changes of services.
	plans, records batch
	maxUnits       int // number of units that ends the round
	dropped        int // number of units that conflicted
}

// A revision identifies one task template.
type revision struct {
	service id.ID
	number  uint64
}

// An outcome is the result of planning a service that the loop keeps until the next
// round.
type outcome struct {
	wake                     time.Time
	unplaced, lacksResources bool
	global                   bool
	// followsStorage is true if the next plan depends on cluster volumes, their users or the node plugins.
	followsStorage bool
	// refusals contains, for a global service, the reasons of the nodes that get no new task.
	refusals map[id.ID]string
	// decidedStops contains the tasks whose stop needs heartbeats, each with the local time since which the plans ask for them.
	decidedStops map[id.ID]time.Time
}

func newRound(cfg Config, snap *store.Snapshot, w *watcher) *round {
	r := &round{Config: cfg, snap: snap, now: w.now, clock: w.clock, nodes: w.nodes, groups: make(map[revision]*schedule.Group),
		networks: make(map[id.ID]*networkAddresses), newVolumes: make(map[string]schedule.Volume), lastAddresses: w.lastAddresses, maxUnits: maxRoundUnits,
		knownRefuges: make(map[refusalKey][]id.ID), suspects: make(map[id.ID]int64), decidedStops: w.decidedStops,
		prospects: make(map[refusalKey]orchestrate.Prospect), leavingNodes: make(map[id.ID]orchestrate.Prospect), stoppingExcesses: make(map[string]string)}
	if len(w.dirty) == 0 {
		return r
	}
	r.planNodes = make(map[id.ID]orchestrate.Node, len(w.nodes))
	r.reapNodes = make(map[id.ID]reap.Node, len(w.nodes))
	for node, f := range w.nodes {
		r.reapNodes[node] = f.reap
		r.hasFaultyNodes = r.hasFaultyNodes || f.faulty() || f.strands
		r.hasBrokenPairs = r.hasBrokenPairs || f.place.InBrokenPair
		if at := w.lastSick(f); at != 0 {
			r.suspects[node] = at
		}
		if !f.pending { // else a global job would wait for it
			r.planNodes[node] = f.plan
		}
	}
	return r
}

// maxRoundUnits is the number of units that ends a round. The loop then commits them and
// plans the other services in the next round. This limits the size of a plan, and nodes
// start the first tasks while the loop plans the rest.
const maxRoundUnits = 100_000

// services plans dirty services until the round is full. It returns how many it planned.
func (r *round) services(w *watcher) int {
	dirty := r.withDataFirst(w.takeDirty())
	for i, service := range dirty {
		if r.plans.units >= r.maxUnits {
			w.postpone(dirty[i:])
			return i
		}
		o := r.service(service)
		if w.recordOutcome(service, o) {
			r.logRefusals(service, o.refusals)
		}
	}
	return len(dirty)
}

// logRefusals logs that nodes get no new task of a global service, with the reason of the first.
func (r *round) logRefusals(service id.ID, refusals map[id.ID]string) {
	first := sortedIDs(refusals)[0]
	r.Log.Warn("nodes get no new task of a global service", slog.String("service", r.snap.Service(service).GetSpec().GetName()),
		slog.Int("nodes", len(refusals)), slog.String("node", r.nodes[first].plan.Name), slog.String("reason", refusals[first]))
}

// service plans one service and adds its units to the round.
func (r *round) service(service id.ID) outcome {
	svc := r.snap.Service(service)
	if svc == nil {
		return outcome{}
	}
	o := outcome{global: servicemode.HasNodeSlots(svc.GetSpec())}
	sp := r.plannerOf(service)
	defer sp.borrowBuffers()()
	sp.pages.service, sp.pages.version = service, svc.GetMeta().GetVersion()
	plan := sp.plan(sp.situation(&o))
	if !plan.Wake.IsZero() {
		o.wakeAt(plan.Wake)
	}
	// The virtual addresses come first: without them, clients do not reach the tasks.
	changed := sp.planVirtualAddresses(cmp.Or(plan.Service, svc), &o)
	sp.planTasks(plan.Slots, &o)
	if changed = sp.recordMissingVolume(sp.recordRefusal(changed, o.refusals)); changed != svc {
		sp.updateService(changed, plan.RollbackCause)
	}
	o.followsStorage = o.followsStorage || o.unplaced && (sp.hasClusterVolumes(svc.GetTarget()) || sp.hasClusterVolumes(svc.GetCurrent()))
	sp.reap(&o, plan.Needed)
	for _, plan := range sp.pages.pages {
		r.plans.addPlanned(service, store.PlannedUnit{Moves: plan})
	}
	return o
}

// evictingConstraint returns the constraint of the revision for which its tasks must leave the node, or "".
func (r *round) evictingConstraint(rev revision, node id.ID) string {
	g := r.group(rev)
	if len(g.Constraints) == 0 {
		return ""
	}
	f := r.nodes[node]
	if f == nil {
		return ""
	}
	return g.EvictingConstraint(&f.place)
}

// group returns the requirements of the tasks of a revision.
func (r *round) group(rev revision) *schedule.Group {
	if g, ok := r.groups[rev]; ok {
		return g
	}
	team := r.snap.TeamOfService(rev.service)
	g, err := schedule.GroupOf(rev.service, r.snap.Revision(rev.service, rev.number), team)
	if err != nil {
		// Control accepts only valid placements, so a newer version wrote this one. Running
		// tasks stay: only new ones could get the wrong node.
		r.Log.Error("parsing the placement failed, no task will be placed",
			slog.String("service", rev.service.String()), slog.Any("err", err))
		g.Unreadable = err.Error()
	}
	g.Unreadable = cmp.Or(g.Unreadable, r.brokenRules(rev, team))
	g.Encrypted = r.snap.Cluster().GetSpec().GetNetworks().GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
	g.LastChoices, g.NeedsDataPath = r.suspects, needsDataPath(r.snap, rev)
	g.AllowsUnreachable = servicemode.HasNodeSlots(r.snap.Service(rev.service).GetSpec()) // each slot has only one node
	r.groups[rev] = &g
	return &g
}

// failedItself reports whether t has failed before a manager asked it to stop.
func failedItself(t *store.Task) bool {
	return (t.Observed == taskstate.Failed || t.Observed == taskstate.Rejected) && (t.Desired <= taskstate.Running || t.ObservedAt <= t.DesiredAt)
}

// countsUntil returns the log time in Unix nanoseconds until which the failure of t is a recent one, or 0 if t has not failed.
func countsUntil(t *store.Task) int64 {
	if !failedItself(t) {
		return 0
	}
	return t.ObservedAt + int64(slot.FailureWindow)
}
