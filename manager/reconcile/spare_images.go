package reconcile

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxSparePulls limits the nodes that are asked to pull the same spare image. A further node is asked only while all earlier
	// ones report a fault.
	maxSparePulls = 3
	// maxSpareBytes limits the list of one node, so that it fits into a message. The node does not get the further images.
	maxSpareBytes = 512 << 10
)

// A SpareObstacle is the reason why no node is asked to pull a spare image.
type SpareObstacle uint8

// The zero SpareObstacle means that there is none.
const (
	// SpareNoNode means that no other node could run the task.
	SpareNoNode SpareObstacle = iota + 1
	// SpareLoaded means that the image does not come from a registry. A registry can have another image with that name.
	SpareLoaded
	// SpareUntrusted means that the enforced rules for images do not trust the image.
	SpareUntrusted
	// SparesOff means that the swarm does not keep spare images.
	SparesOff
	// SpareUnreported means that the node of the service, or all other nodes, have not reported their images.
	SpareUnreported
	// SpareUnsettled means that no task runs, or that a task is starting on a second node.
	SpareUnsettled
)

// A Spare describes the second copy of the image of a service that runs on at most one node.
type Spare struct {
	Service id.ID
	Image   string
	// Home is the node on which the service runs, or zero.
	Home id.ID
	// Holder is a node that could run the task and has reported the image, or zero. The other fields are set only without one.
	Holder id.ID
	// Candidates are the nodes that could run the task, the best first.
	Candidates []id.ID
	// Pulls are the nodes that are asked to pull the image. If there is none, Obstacle says why.
	Pulls    []SparePull
	Obstacle SpareObstacle
}

// A SparePull is a node that is asked to pull a spare image. Fault is nil unless the node has reported a failure.
type SparePull struct {
	Node  id.ID
	Fault *modelv1.SpareImageFault
}

func keepsSpares(snap *store.Snapshot) bool {
	return snap.Cluster().GetSpec().GetSpareImages()
}

// SpareImages returns the images that each node must keep: for the next steps of updates, and for services on other nodes. Only a
// node that must pull an image gets the credentials for it.
func SpareImages(snap *store.Snapshot) map[id.ID]*dispatchv1.SpareImages {
	lists, sizes := make(map[id.ID]*dispatchv1.SpareImages), make(map[id.ID]int)
	add := func(node, service id.ID, image string, pull bool) {
		img := &dispatchv1.SpareImage{Service: service.Bytes(), Image: image, Pull: pull}
		if pull {
			img.RegistryAuth, img.Team = registryAuth(snap.Service(service), image), snap.TeamOfService(service).GetSpec().GetName()
			img.UnpacksEarly = imagetrust.IsOff(snap.Cluster().GetImageTrust())
		}
		size := sizes[node] + proto.Size(img)
		if size > maxSpareBytes {
			return
		}
		if sizes[node] = size; lists[node] == nil {
			lists[node] = &dispatchv1.SpareImages{}
		}
		lists[node].Images = append(lists[node].Images, img)
	}
	for _, u := range upcomingImages(snap) {
		add(u.node, u.service, u.image, u.pull)
	}
	if !keepsSpares(snap) {
		return lists
	}
	for _, s := range Spares(snap) {
		if !s.Holder.IsZero() {
			add(s.Holder, s.Service, s.Image, false)
		}
		for _, p := range s.Pulls {
			add(p.Node, s.Service, s.Image, true)
		}
	}
	return lists
}

func registryAuth(svc *modelv1.Service, image string) *modelv1.RegistryAuth {
	registry, _, _ := strings.Cut(image, "/") // package control stores complete names
	for _, auth := range svc.GetRegistryAuths() {
		if auth.GetRegistry() == registry {
			return auth
		}
	}
	return nil
}

// Spares returns a Spare for each image of the replicated services that run on at most one node and could move. The result
// depends only on snap, so all managers choose the same nodes. It also describes a swarm that does not keep spare images.
func Spares(snap *store.Snapshot) (spares []Spare) {
	r := NewPreview(snap).round
	byHome := make(map[id.ID][]spareNeed)
	for svc := range r.snap.Services() {
		if !svc.GetRemoving() && svc.GetSpec().GetReplicated().GetReplicas() > 0 {
			for _, need := range r.plannerOf(id.Of(svc.GetId())).spareNeeds() {
				byHome[need.task.Node] = append(byHome[need.task.Node], need)
			}
		}
	}
	for _, home := range slices.SortedFunc(maps.Keys(byHome), id.Compare) {
		spares = append(spares, r.sparesOfNode(byHome[home])...)
	}
	return spares
}

// A spareNeed is a task whose image needs a second copy. settled is false if the task does not run, or its service is moving.
type spareNeed struct {
	planner *servicePlanner
	task    *store.Task
	settled bool
}

// sparesOfNode returns the spares for the tasks of one node. These tasks fail over together, so each takes room from the later ones.
func (r *round) sparesOfNode(needs []spareNeed) (spares []Spare) {
	tookRoom := false
	for i, need := range needs {
		g := need.planner.spareGroup(need.task)
		s := need.planner.spare(need, g)
		spares = append(spares, s)
		node := s.Holder
		if len(s.Pulls) > 0 {
			node = s.Pulls[len(s.Pulls)-1].Node
		}
		if g.NeedsRoom() && !node.IsZero() && !s.Home.IsZero() && i < len(needs)-1 {
			r.scheduler().PlaceOn(g, node)
			tookRoom = true
		}
	}
	if tookRoom {
		r.board = nil
	}
	return spares
}

// spareNeeds returns a task for each image of the service that needs a second copy.
func (sp *servicePlanner) spareNeeds() (needs []spareNeed) {
	var home id.ID
	var started, starting []*store.Task
	for t := range sp.snap.TasksByService(sp.id) {
		switch {
		case sp.hasStarted(t):
			if !home.IsZero() && t.Node != home {
				return nil
			}
			home, started = t.Node, append(started, t)
		case isPlaced(t) && !t.Held():
			starting = append(starting, t)
		}
	}
	settled := !home.IsZero() && !slices.ContainsFunc(starting, func(t *store.Task) bool { return t.Node != home })
	if home.IsZero() { // during a failover, the node with the image must keep it
		started = []*store.Task{{Revision: sp.service.GetTarget(), Slot: 1}}
	}
	for _, t := range started {
		image := sp.image(t.Revision)
		known := slices.ContainsFunc(needs, func(n spareNeed) bool { return sp.image(n.task.Revision) == image })
		if !known && image != backupspec.Image && len(t.Volumes) == 0 && len(LocalVolumes(sp.snap, t)) == 0 && !sp.hasPinnedVolumes(t.Revision, t.Slot) {
			needs = append(needs, spareNeed{sp, t, settled})
		}
	}
	return needs
}

// hasStarted reports whether t runs, or has run and waits for its restart. A program that fails now and then must not
// interrupt the pull of its spare image.
func (sp *servicePlanner) hasStarted(t *store.Task) bool {
	if t.Desired > taskstate.Running || !t.Terminal() {
		return runsNow(t)
	}
	if t.RanAt == 0 || !IsNewest(sp.snap, t) {
		return false
	}
	_, again := sp.restartTime(t)
	return again
}

// spare returns the Spare for a need. g has the requirements of the next task.
func (sp *servicePlanner) spare(need spareNeed, g *schedule.Group) Spare {
	t := need.task
	s := Spare{Service: sp.id, Image: sp.image(t.Revision), Home: t.Node}
	query := imagekey.For(s.Image, sp.id)
	var holders, others []id.ID
	for _, node := range sp.nextNodes(t, g) {
		if query.SameIn(sp.inventory(node), sp.inventory(s.Home)) {
			holders = append(holders, node)
		} else if sp.couldTakeOver(g, node) {
			others = append(others, node)
		}
	}
	if len(holders) > 0 {
		s.Holder = sp.rankForSpare(holders, func(node id.ID) bool { return sp.couldTakeOver(g, node) })[0]
		return s
	}
	previous := imagekey.For(sp.image(sp.formerRevision(t.Revision)), sp.id) // the images probably share layers
	s.Candidates = sp.rankForSpare(others, func(node id.ID) bool { return previous.In(sp.inventory(node)) })
	if s.Obstacle = sp.spareObstacle(s, query, need.settled); s.Obstacle == 0 {
		s.Pulls = sp.sparePulls(s.Candidates, query)
	}
	return s
}

// nextNodes returns the nodes to which the slot of t could fail over. Like the scheduler, it uses a node on which the slot has failed,
// or that the group avoids, only if no other one is left.
func (sp *servicePlanner) nextNodes(t *store.Task, g *schedule.Group) []id.ID {
	var first, last []id.ID
	for node, f := range sp.nodes {
		hasFailed := slices.ContainsFunc(t.Memory.GetFailures(), func(x *modelv1.TaskFailures) bool { return id.Of(x.GetNode()) == node })
		switch {
		case node == t.Node, !sp.couldTakeOver(g, node) && !sp.isReconnecting(g, node):
		case hasFailed, g.Avoids(&f.place):
			last = append(last, node)
		default:
			first = append(first, node)
		}
	}
	if len(first) == 0 {
		return last
	}
	return first
}

// formerRevision returns the revision that the service has run before the given one, or 0.
func (sp *servicePlanner) formerRevision(number uint64) uint64 {
	if current := sp.service.GetCurrent(); current != number {
		return current
	}
	return sp.service.GetPrevious()
}

// spareGroup returns the requirements of a task that replaces t after the loss of its node.
func (sp *servicePlanner) spareGroup(t *store.Task) *schedule.Group {
	g := *sp.groupInSlot(t.Revision, t.Slot)
	g.Storage.Obstacle, g.Storage.Volumes = "", slices.Clone(g.Storage.Volumes)
	for i, v := range g.Storage.Volumes {
		if v.Node == t.Node { // the other users of the volume are lost too
			g.Storage.Volumes[i].Node = id.ID{}
		}
	}
	return &g
}

func (sp *servicePlanner) couldTakeOver(g *schedule.Group, node id.ID) bool {
	return !sp.nodes[node].faulty() && sp.scheduler().Accepts(g, node)
}

// isReconnecting reports whether a node refuses the tasks of g only because it is Unknown. Such a node keeps its spare images, so
// that they do not move with each restart of a daemon.
func (sp *servicePlanner) isReconnecting(g *schedule.Group, node id.ID) bool {
	f := sp.nodes[node]
	if f.pending || f.reap.Down || f.place.State == modelv1.NodeState_NODE_STATE_READY {
		return false
	}
	ready := f.place
	ready.State = modelv1.NodeState_NODE_STATE_READY
	return g.Refusal(&ready) == ""
}

// rankForSpare sorts nodes: first the preferred ones, then by a hash of service and node. The hash spreads the services over the
// nodes, and a change of one node does not reorder the others.
func (sp *servicePlanner) rankForSpare(nodes []id.ID, isPreferred func(id.ID) bool) []id.ID {
	type ranked struct {
		node  id.ID
		class int
		hash  [sha256.Size]byte
	}
	all := make([]ranked, len(nodes))
	for i, node := range nodes {
		if all[i] = (ranked{node: node, hash: sha256.Sum256(slices.Concat(sp.id[:], node[:]))}); !isPreferred(node) {
			all[i].class = 1
		}
	}
	slices.SortFunc(all, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(a.class, b.class), bytes.Compare(a.hash[:], b.hash[:]))
	})
	for i, r := range all {
		nodes[i] = r.node
	}
	return nodes
}

func (sp *servicePlanner) spareObstacle(s Spare, query imagekey.Query, settled bool) SpareObstacle {
	switch {
	case len(s.Candidates) == 0:
		return SpareNoNode
	case query.LoadedIn(sp.inventory(s.Home)):
		return SpareLoaded
	case imagetrust.Forbids(sp.snap.Cluster().GetImageTrust(), s.Image, sp.service.GetImageProofs()):
		return SpareUntrusted
	case !keepsSpares(sp.snap):
		return SparesOff
	case !slices.ContainsFunc(s.Candidates, func(node id.ID) bool { return sp.inventory(node) != nil }),
		sp.inventory(s.Home) == nil && !strings.Contains(s.Image, "@"): // the image may be a loaded one
		return SpareUnreported
	case !settled:
		return SpareUnsettled
	}
	return 0
}

// sparePulls returns the candidates up to the first one that has not reported a fault. The nodes with a fault keep trying, and
// so keep their reports. Otherwise the pull would go back and forth between two nodes.
func (sp *servicePlanner) sparePulls(candidates []id.ID, query imagekey.Query) (pulls []SparePull) {
	for _, node := range candidates {
		inventory := sp.inventory(node)
		if inventory == nil {
			continue
		}
		fault := query.FaultIn(inventory)
		pulls = append(pulls, SparePull{node, fault})
		if fault == nil || len(pulls) == maxSparePulls {
			break
		}
	}
	return pulls
}
