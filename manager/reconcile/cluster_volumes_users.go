package reconcile

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A storageIndex locates the node plugins, the cluster volumes and their users, including the placements of the round.
type storageIndex struct {
	nodes map[id.ID]schedule.NodeStorage
	// users has, for each single volume, the tasks that are to run with it and can stay on their nodes, in the order of compareUsers.
	// The tasks that the round has placed follow.
	users map[id.ID][]*store.Task
	// stopping has, for a single volume, a task that is stopping on a ready node.
	stopping map[id.ID]*store.Task
	// slots is the result of slotsByVolume, which creates it on first use.
	slots map[id.ID][]*volumeSlot
}

// node returns the storage of a node, and creates it if necessary.
func (s *storageIndex) node(x id.ID) schedule.NodeStorage {
	if _, known := s.nodes[x]; !known {
		s.nodes[x] = schedule.NodeStorage{Plugins: make(map[string]*modelv1.CSINode), Volumes: make(map[id.ID]string)}
	}
	return s.nodes[x]
}

// storage returns the index of the round. It creates the index on first use.
func (r *round) storage() *storageIndex {
	if r.storageIndex != nil {
		return r.storageIndex
	}
	s := &storageIndex{nodes: make(map[id.ID]schedule.NodeStorage), users: make(map[id.ID][]*store.Task), stopping: make(map[id.ID]*store.Task)}
	for v := range r.snap.ClusterVolumes() {
		for _, a := range v.GetAttachments() {
			s.node(id.Of(a.GetNode())).Volumes[id.Of(v.GetId())] = v.GetSpec().GetDriver()
		}
	}
	for t := range r.snap.TasksWithClusterVolumes() {
		if !t.Terminal() {
			r.addUser(s, t)
		}
	}
	for _, users := range s.users {
		slices.SortFunc(users, r.compareUsers)
	}
	r.addPlugins(s)
	r.storageIndex = s
	return s
}

func (r *round) addUser(s *storageIndex, t *store.Task) {
	for _, x := range t.ClusterVolumes {
		v := r.snap.ClusterVolume(x)
		if v == nil {
			continue
		}
		s.node(t.Node).Volumes[x] = v.GetSpec().GetDriver()
		switch {
		case !isSingle(v), r.isLostTask(t):
		case t.HoldsReplica():
			if !r.mustLeave(t) {
				s.users[x] = append(s.users[x], t)
			}
		case !t.Held() && r.nodes[t.Node].ready() && volumespec.AttachmentTo(v, t.Node[:]) != nil:
			s.stopping[x] = t
		}
	}
}

// isLostTask reports whether the node of t is down or removed, or the lease of an exclusive t has ended.
func (r *round) isLostTask(t *store.Task) bool {
	if f := r.nodes[t.Node]; f == nil || f.reap.Down {
		return true
	}
	return r.snap.Service(t.Service).GetSpec().GetExclusive() && !r.snap.MayRun(t)
}

// compareUsers puts the task first whose node gets a single volume. The order is the same for all volumes, so two tasks never
// keep one volume each and wait for the other.
func (r *round) compareUsers(a, b *store.Task) int {
	rank := func(t *store.Task) int {
		switch {
		case t.Held():
			return 2
		case r.lacksAttachment(t):
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.CreatedIndex, b.CreatedIndex), id.Compare(a.ID, b.ID))
}

func (r *round) lacksAttachment(t *store.Task) bool {
	return slices.ContainsFunc(t.ClusterVolumes, func(x id.ID) bool { return volumespec.AttachmentTo(r.snap.ClusterVolume(x), t.Node[:]) == nil })
}

// firstUser returns the task outside a slot whose node gets a single volume, or nil.
func (sp *servicePlanner) firstUser(volume id.ID, slot uint64) *store.Task {
	for _, t := range sp.storage().users[volume] {
		if t.Service != sp.id || t.Slot != slot {
			return t
		}
	}
	return nil
}

// displaced reports whether t must stop, because another node gets one of its single volumes. Without that, t would wait for ever,
// for example after a drain was taken back. In a drain, all users follow the first one that was stopped for it.
func (sp *servicePlanner) displaced(t *store.Task, o *outcome) bool {
	if len(t.ClusterVolumes) == 0 || t.Terminal() {
		return false
	}
	leaves := sp.mustLeave(t)
	if runsNow(t) && !leaves {
		return false
	}
	o.followsStorage = true
	return slices.ContainsFunc(t.ClusterVolumes, func(x id.ID) bool {
		users := sp.storage().users[x]
		if leaves && t.Observed == taskstate.Running {
			return slices.ContainsFunc(users, func(u *store.Task) bool { return u.Interrupted && u.Node != t.Node })
		}
		first := sp.firstUser(x, t.Slot)
		return first != nil && first.Node != t.Node && slices.Index(users, first) < slices.Index(users, t)
	})
}
