package store

import (
	"bytes"
	"cmp"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/audit"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The indexes of the secondary orders of the tables.
const (
	serviceByName   = 1
	memberByNode    = 1
	taskByService   = 1
	taskByNode      = 2
	claimByOwner    = 1
	answeredByIndex = 1
	tokenByHash     = 1
	networkByName   = 1
	nodeByNumber    = 1
	nodeByKey       = 2
	nodeByNextKey   = 3
	fileByKind      = 1
	// fileByFirst has only the versions after the first one.
	fileByFirst = 2
	// serviceExclusive has only the exclusive services.
	serviceExclusive = 2
	volumeByName     = 1
	volumeByNode     = 2
	// addressByRelease has only the released addresses.
	addressByRelease = 1
	// userLogins has only the users who have logged in.
	userLogins = 1
	// taskWithClusterVolumes has only the tasks with a cluster volume.
	taskWithClusterVolumes = 3
	clusterVolumeByName    = 1
	// revisionWithCertifiedHostname has only the revisions with an identity and a host name.
	revisionWithCertifiedHostname = 1
	deploymentByStack             = 1
	// deploymentOpen has only the deployments that are running or await a promotion.
	deploymentOpen = 2
)

// state contains all objects at one index. A published state is read-only. One goroutine
// writes a working state: that of apply or of a transaction.
type state struct {
	index uint64
	// now is log time in Unix nanoseconds.
	now       int64
	cluster   *modelv1.Cluster
	nodes     table[*modelv1.Node]
	members   table[*modelv1.Member]
	services  table[*modelv1.Service]
	revisions table[*modelv1.Revision]
	tasks     table[*Task]
	claims    table[*modelv1.Claim]
	users     table[*modelv1.User]
	tokens    table[*modelv1.JoinToken]
	networks  table[*modelv1.Network]
	files     table[*modelv1.File]
	volumes   table[*modelv1.Volume]
	failures  table[*modelv1.NodeFailure]
	teams     table[*modelv1.Team]
	issuers   table[*modelv1.Issuer]

	clusterVolumes table[*modelv1.ClusterVolume]
	deployments    table[*modelv1.Deployment]
	addresses      table[*AddressHolder]
	answered       table[*logv1.CompletedRequest]
	taskCounts     table[*serviceTasks]
	volumeMounts   table[*volumeMount]
	// trail grows only in apply, never in the view of a transaction.
	trail audit.Trail
	// underWay is the number of tasks under way (see Task.UnderWay).
	underWay int
	// fileBytes is the size of the data of all secrets and configs.
	fileBytes int

	// The fields below belong to a working state: the undo functions of the current unit,
	// the changes so far, and the pending changes of the services' counts.
	undo         []func()
	changes      []Change
	countChanges map[id.ID]ServiceCount
	// hashRequested: an operation of the current entry requests the hash of the state.
	hashRequested bool
}

func newState() *state {
	return &state{
		nodes:     newTable(nodeOrders()...),
		members:   newTable(memberOrders()...),
		services:  newTable(serviceOrders()...),
		revisions: newTable(revisionOrders()...),
		tasks:     newTable(taskOrders()...),
		claims:    newTable(claimOrders()...),
		users:     newTable(userOrders()...),
		tokens:    newTable(tokenOrders()...),
		networks:  newTable(networkOrders()...),
		files:     newTable(fileOrders()...),
		volumes:   newTable(volumeOrders()...),
		failures:  newTable(nodeFailureOrder),
		teams:     newTable(teamOrder),
		issuers:   newTable(issuerOrder),

		clusterVolumes: newTable(clusterVolumeOrders()...),
		deployments:    newTable(deploymentOrders()...),
		addresses:      newTable(addressOrders()...),
		answered:       newTable(answeredOrders()...),
		taskCounts:     newTable(serviceTaskOrders()...),
		volumeMounts:   newTable(volumeMountOrder),
	}
}

// fork returns a working copy of s. See table.fork for its limits.
func (s *state) fork() *state {
	return &state{
		index: s.index, now: s.now, cluster: s.cluster,
		nodes: s.nodes.fork(), members: s.members.fork(), services: s.services.fork(),
		revisions: s.revisions.fork(), tasks: s.tasks.fork(), claims: s.claims.fork(),
		users: s.users.fork(), tokens: s.tokens.fork(), networks: s.networks.fork(), files: s.files.fork(), volumes: s.volumes.fork(), addresses: s.addresses.fork(), answered: s.answered.fork(),
		failures: s.failures.fork(), teams: s.teams.fork(), issuers: s.issuers.fork(), clusterVolumes: s.clusterVolumes.fork(), taskCounts: s.taskCounts.fork(), trail: s.trail, underWay: s.underWay,
		deployments: s.deployments.fork(), volumeMounts: s.volumeMounts.fork(), fileBytes: s.fileBytes,
	}
}

func nodeOrders() []order[*modelv1.Node] {
	return []order[*modelv1.Node]{
		{
			less: func(a, b *modelv1.Node) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 },
			rank: func(n *modelv1.Node) uint64 { return rankOf(n.GetId()) },
		},
		{
			less:  func(a, b *modelv1.Node) bool { return a.GetNumber() < b.GetNumber() },
			holds: func(n *modelv1.Node) bool { return n.GetNumber() != 0 },
		},
		orderByKey(func(n *modelv1.Node) []byte { return n.GetDescription().GetWireguardKey() }),
		orderByKey(func(n *modelv1.Node) []byte { return n.GetDescription().GetWireguardNextKey() }),
	}
}

func memberOrders() []order[*modelv1.Member] {
	return []order[*modelv1.Member]{
		{less: func(a, b *modelv1.Member) bool { return a.GetRaftId() < b.GetRaftId() }},
		{less: func(a, b *modelv1.Member) bool {
			return cmp.Or(bytes.Compare(a.GetNode(), b.GetNode()), cmp.Compare(a.GetRaftId(), b.GetRaftId())) < 0
		}},
	}
}

func serviceOrders() []order[*modelv1.Service] {
	return []order[*modelv1.Service]{
		{
			less: func(a, b *modelv1.Service) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 },
			rank: func(svc *modelv1.Service) uint64 { return rankOf(svc.GetId()) },
		},
		{less: func(a, b *modelv1.Service) bool {
			return cmp.Or(cmp.Compare(a.GetSpec().GetName(), b.GetSpec().GetName()), bytes.Compare(a.GetId(), b.GetId())) < 0
		}},
		{
			less:  func(a, b *modelv1.Service) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 },
			holds: func(svc *modelv1.Service) bool { return svc.GetSpec().GetExclusive() },
		},
	}
}

func revisionOrders() []order[*modelv1.Revision] {
	return []order[*modelv1.Revision]{
		{
			less: revisionLess,
			rank: func(r *modelv1.Revision) uint64 { return rankOf(r.GetService()) },
		},
		{
			less: revisionLess,
			holds: func(r *modelv1.Revision) bool {
				return r.GetTemplate().GetIdentity() != nil && r.GetTemplate().GetContainer().GetHostname() != ""
			},
		},
	}
}

func revisionLess(a, b *modelv1.Revision) bool {
	return cmp.Or(bytes.Compare(a.GetService(), b.GetService()), cmp.Compare(a.GetNumber(), b.GetNumber())) < 0
}

func taskOrders() []order[*Task] {
	return []order[*Task]{
		{
			less: func(a, b *Task) bool { return id.Compare(a.ID, b.ID) < 0 },
			rank: func(t *Task) uint64 { return rankOf(t.ID[:]) },
		},
		{
			less: func(a, b *Task) bool {
				if c := id.Compare(a.Service, b.Service); c != 0 {
					return c < 0
				}
				if a.Slot != b.Slot {
					return a.Slot < b.Slot
				}
				if a.CreatedIndex != b.CreatedIndex { // oldest first, the order in which planners read a slot
					return a.CreatedIndex < b.CreatedIndex
				}
				return id.Compare(a.ID, b.ID) < 0
			},
			rank: func(t *Task) uint64 { return rankOf(t.Service[:]) },
		},
		{
			less: func(a, b *Task) bool {
				if c := id.Compare(a.Node, b.Node); c != 0 {
					return c < 0
				}
				return id.Compare(a.ID, b.ID) < 0
			},
			rank:  func(t *Task) uint64 { return rankOf(t.Node[:]) },
			holds: func(t *Task) bool { return !t.Node.IsZero() },
		},
		{
			less:  func(a, b *Task) bool { return id.Compare(a.ID, b.ID) < 0 },
			holds: func(t *Task) bool { return len(t.ClusterVolumes) > 0 },
		},
	}
}

func claimOrders() []order[*modelv1.Claim] {
	byKey := func(a, b *modelv1.Claim) int {
		if a.GetKind() != b.GetKind() {
			return strings.Compare(a.GetKind(), b.GetKind())
		}
		return strings.Compare(a.GetKey(), b.GetKey())
	}
	return []order[*modelv1.Claim]{
		{less: func(a, b *modelv1.Claim) bool { return byKey(a, b) < 0 }},
		{
			less: func(a, b *modelv1.Claim) bool {
				return cmp.Or(bytes.Compare(a.GetOwner(), b.GetOwner()), byKey(a, b)) < 0
			},
			rank: func(c *modelv1.Claim) uint64 { return rankOf(c.GetOwner()) },
		},
	}
}

func answeredOrders() []order[*logv1.CompletedRequest] {
	byRequest := func(r, b *logv1.CompletedRequest) int {
		return cmp.Or(bytes.Compare(r.GetRequest().GetId(), b.GetRequest().GetId()),
			cmp.Compare(r.GetRequest().GetCaller(), b.GetRequest().GetCaller()))
	}
	return []order[*logv1.CompletedRequest]{
		{
			less: func(r, b *logv1.CompletedRequest) bool { return byRequest(r, b) < 0 },
			rank: func(r *logv1.CompletedRequest) uint64 { return rankOf(r.GetRequest().GetId()) },
		},
		{
			less: func(r, b *logv1.CompletedRequest) bool {
				return cmp.Or(cmp.Compare(r.GetIndex(), b.GetIndex()), byRequest(r, b)) < 0
			},
			rank: (*logv1.CompletedRequest).GetIndex,
		},
	}
}

// put writes v to t, a table of s, and records how to undo it.
func put[T any](s *state, t *table[T], v T, c Change) {
	old, had := t.set(v)
	if had {
		verifyHash(old, c)
	}
	s.undo = append(s.undo, func() {
		if had {
			t.set(old)
		} else {
			t.delete(v)
		}
	})
	s.note(c)
}

// drop deletes v from t, a table of s, and records how to undo it.
func drop[T any](s *state, t *table[T], v T, c Change) {
	old, had := t.delete(v)
	if !had {
		return
	}
	verifyHash(old, c)
	s.undo = append(s.undo, func() { t.set(old) })
	c.Deleted = true
	s.note(c)
}

// note records a change for the watches. It ignores changes without a kind.
func (s *state) note(c Change) {
	if c.Kind == logv1.Kind_KIND_UNSPECIFIED {
		return
	}
	c.Index = s.index
	s.changes = append(s.changes, c)
}

// mark returns the current position for rollback.
func (s *state) mark() (undo, changes int) { return len(s.undo), len(s.changes) }

// rollback undoes all writes since mark.
func (s *state) rollback(undo, changes int) {
	for i := len(s.undo) - 1; i >= undo; i-- {
		s.undo[i]()
	}
	s.undo, s.changes = s.undo[:undo], s.changes[:changes]
}
