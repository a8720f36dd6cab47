package store

import (
	"bytes"
	"iter"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/audit"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Snapshot is the complete state at one index. It never changes, and reading it takes
// no lock. Readers share its objects: use their getters and never write to them.
//
// Lookups return nil if the object does not exist.
type Snapshot struct {
	state *state
	clock logClock
	// scope is nil for the whole state, see ForTeams.
	scope *teamScope
	// forking is held while the trees are forked (see table.fork).
	forking sync.Mutex
}

// fork returns a working copy of the state.
func (s *Snapshot) fork() *state {
	s.forking.Lock()
	defer s.forking.Unlock()
	return s.state.fork()
}

// Index returns the index of the last entry the snapshot holds.
func (s *Snapshot) Index() uint64 { return s.state.index }

// LogTime returns the log time of the last entry, the Unix epoch before any.
func (s *Snapshot) LogTime() time.Time { return time.Unix(0, s.state.now) }

// Cluster returns the cluster object, nil before init.
func (s *Snapshot) Cluster() *modelv1.Cluster { return s.state.cluster }

// Node returns the node with the id.
func (s *Snapshot) Node(x id.ID) *modelv1.Node { return s.state.node(x[:]) }

// Nodes walks all nodes by id.
func (s *Snapshot) Nodes() iter.Seq[*modelv1.Node] { return s.state.nodes.all() }

// Service returns the service with the id.
func (s *Snapshot) Service(x id.ID) *modelv1.Service { return s.state.service(x[:]) }

// Services walks all services by id.
func (s *Snapshot) Services() iter.Seq[*modelv1.Service] { return s.state.services.all() }

// ServiceByName returns the service with the name.
func (s *Snapshot) ServiceByName(name string) *modelv1.Service {
	from := &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: name}}
	for svc := range s.state.services.run(serviceByName, from, func(service *modelv1.Service) bool { return service.GetSpec().GetName() == name }) {
		return svc
	}
	return nil
}

// Revision returns one revision of a service.
func (s *Snapshot) Revision(service id.ID, number uint64) *modelv1.Revision {
	r, _ := s.state.revisions.get(&modelv1.Revision{Service: service[:], Number: number})
	return r
}

// Publisher returns a service that has published the port, on every node or on those of its tasks,
// or nil.
func (s *Snapshot) Publisher(p *modelv1.PublishedPort) *modelv1.Service {
	if owner, held := s.Holder(ClaimPort, PortKey(p)); held {
		return s.Service(owner)
	}
	for c := range s.ClaimsOn(ClaimPort, PortKey(p)+"/") {
		return s.Service(id.Of(c.GetOwner()))
	}
	return nil
}

// Revisions walks the revisions of a service by number.
func (s *Snapshot) Revisions(service id.ID) iter.Seq[*modelv1.Revision] {
	return s.state.revisions.run(0, &modelv1.Revision{Service: service[:]},
		func(r *modelv1.Revision) bool { return bytes.Equal(r.GetService(), service[:]) })
}

// AllRevisions walks the revisions of all services, by service and number.
func (s *Snapshot) AllRevisions() iter.Seq[*modelv1.Revision] { return s.state.revisions.all() }

// Task returns the task with the id.
func (s *Snapshot) Task(x id.ID) *Task {
	t, _ := s.state.task(x)
	return t
}

// Tasks walks all tasks by id.
func (s *Snapshot) Tasks() iter.Seq[*Task] { return s.state.tasks.all() }

// CountTasks returns the number of tasks.
func (s *Snapshot) CountTasks() int { return s.state.tasks.len() }

// TasksUnderWay returns how many tasks are under way (see Task.UnderWay), in constant
// time.
func (s *Snapshot) TasksUnderWay() int { return s.state.underWay }

// TasksByService walks the tasks of a service by slot, then age, then id.
func (s *Snapshot) TasksByService(service id.ID) iter.Seq[*Task] {
	return s.state.tasks.run(taskByService, &Task{Service: service},
		func(t *Task) bool { return t.Service == service })
}

// TasksBySlot walks the tasks of a slot, ended ones too, oldest first.
func (s *Snapshot) TasksBySlot(service id.ID, slot uint64) iter.Seq[*Task] {
	return s.state.tasks.run(taskByService, &Task{Service: service, Slot: slot},
		func(t *Task) bool { return t.Service == service && t.Slot == slot })
}

// TasksByNode walks the tasks placed on a node, ended ones too, by id.
func (s *Snapshot) TasksByNode(node id.ID) iter.Seq[*Task] {
	return s.state.tasks.run(taskByNode, &Task{Node: node}, func(t *Task) bool { return t.Node == node })
}

// CountByNode returns how many tasks are placed on a node, ended ones too.
func (s *Snapshot) CountByNode(node id.ID) int {
	n := 0
	for range s.TasksByNode(node) {
		n++
	}
	return n
}

// Member returns the member with the raft id.
func (s *Snapshot) Member(raftID uint64) *modelv1.Member {
	m, _ := s.state.members.get(&modelv1.Member{RaftId: raftID})
	return m
}

// Members walks all members by raft id.
func (s *Snapshot) Members() iter.Seq[*modelv1.Member] { return s.state.members.all() }

// IsWitness reports whether a member is a witness: it stores and replicates the log, but has no data
// key. m may be nil.
func IsWitness(m *modelv1.Member) bool {
	return m.GetKind() == modelv1.MemberKind_MEMBER_KIND_WITNESS
}

// MemberByNode returns the member on the node.
func (s *Snapshot) MemberByNode(node id.ID) *modelv1.Member {
	in := func(m *modelv1.Member) bool { return bytes.Equal(m.GetNode(), node[:]) }
	for m := range s.state.members.run(memberByNode, &modelv1.Member{Node: node[:]}, in) {
		return m
	}
	return nil
}

// User returns the user with the id.
func (s *Snapshot) User(x id.ID) *modelv1.User { return s.state.user(x[:]) }

// Users walks all users by id.
func (s *Snapshot) Users() iter.Seq[*modelv1.User] { return s.state.users.all() }

// CountUsers returns the number of users, with those who have logged in.
func (s *Snapshot) CountUsers() int { return s.state.users.len() }

// Token returns the join token with the id.
func (s *Snapshot) Token(x id.ID) *modelv1.JoinToken { return s.state.token(x[:]) }

// TokenByHash returns the join token whose secret has the SHA-256 hash.
func (s *Snapshot) TokenByHash(hash []byte) *modelv1.JoinToken {
	same := func(t *modelv1.JoinToken) bool { return bytes.Equal(t.GetSecretHash(), hash) }
	for t := range s.state.tokens.run(tokenByHash, &modelv1.JoinToken{SecretHash: hash}, same) {
		return t
	}
	return nil
}

// Tokens walks all join tokens by id.
func (s *Snapshot) Tokens() iter.Seq[*modelv1.JoinToken] { return s.state.tokens.all() }

// CountTokens returns the number of join tokens, including expired and used ones.
func (s *Snapshot) CountTokens() int { return s.state.tokens.len() }

// Network returns the network with the id.
func (s *Snapshot) Network(x id.ID) *modelv1.Network { return s.state.network(x[:]) }

// Networks walks all networks by id.
func (s *Snapshot) Networks() iter.Seq[*modelv1.Network] { return s.state.networks.all() }

// NetworkByName returns the network with the name that is not being removed.
func (s *Snapshot) NetworkByName(name string) *modelv1.Network {
	from := &modelv1.Network{Spec: &modelv1.NetworkSpec{Name: name}}
	for n := range s.state.networks.run(networkByName, from, func(n *modelv1.Network) bool { return n.GetSpec().GetName() == name }) {
		if !n.GetRemoving() {
			return n
		}
	}
	return nil
}

// File returns the secret or config with the id.
func (s *Snapshot) File(x id.ID) *modelv1.File { return s.state.file(x[:]) }

// Files walks all secrets or all configs by id.
func (s *Snapshot) Files(kind modelv1.FileKind) iter.Seq[*modelv1.File] {
	return s.state.files.run(fileByKind, &modelv1.File{Kind: kind}, func(f *modelv1.File) bool { return f.GetKind() == kind })
}

// LaterVersions walks by id the stored versions of a secret or config, apart from the first one, whose id it takes.
func (s *Snapshot) LaterVersions(first id.ID) iter.Seq[*modelv1.File] {
	return s.state.files.run(fileByFirst, &modelv1.File{First: first[:]}, func(f *modelv1.File) bool { return id.Of(f.GetFirst()) == first })
}

// NodeByNumber returns the node with the number.
func (s *Snapshot) NodeByNumber(number uint32) *modelv1.Node {
	for n := range s.state.nodes.run(nodeByNumber, &modelv1.Node{Number: number}, func(n *modelv1.Node) bool { return n.GetNumber() == number }) {
		return n
	}
	return nil
}

// CountNodesWithoutNumber returns how many nodes have no number yet, in constant time.
func (s *Snapshot) CountNodesWithoutNumber() int {
	return s.state.nodes.len() - s.state.nodes.trees[nodeByNumber].Len()
}

// NodesByNumber walks the nodes that have a number, in ascending order.
func (s *Snapshot) NodesByNumber() iter.Seq[*modelv1.Node] {
	return s.state.nodes.run(nodeByNumber, &modelv1.Node{}, func(*modelv1.Node) bool { return true })
}

// Claim returns the claim on (kind, key).
func (s *Snapshot) Claim(kind, key string) *modelv1.Claim {
	c, _ := s.state.claims.get(&modelv1.Claim{Kind: kind, Key: key})
	return c
}

// Claims iterates over all claims by kind and key.
func (s *Snapshot) Claims() iter.Seq[*modelv1.Claim] { return s.state.claims.all() }

// Holder returns the owner of (kind, key). ok is false if there is no such claim.
func (s *Snapshot) Holder(kind, key string) (owner id.ID, ok bool) {
	c := s.Claim(kind, key)
	return id.Of(c.GetOwner()), c != nil
}

// ClaimsOwnedBy walks the claims of one owner.
func (s *Snapshot) ClaimsOwnedBy(owner id.ID) iter.Seq[*modelv1.Claim] {
	return s.state.claims.run(claimByOwner, &modelv1.Claim{Owner: owner[:]},
		func(c *modelv1.Claim) bool { return bytes.Equal(c.GetOwner(), owner[:]) })
}

// ClaimsOn walks the claims of one kind whose key begins with prefix.
func (s *Snapshot) ClaimsOn(kind, prefix string) iter.Seq[*modelv1.Claim] {
	return s.state.claims.run(0, &modelv1.Claim{Kind: kind, Key: prefix},
		func(c *modelv1.Claim) bool { return c.GetKind() == kind && strings.HasPrefix(c.GetKey(), prefix) })
}

// Answered returns the result of a request, while the state keeps it (see "Idempotent
// requests" in ordering-rules.md).
func (s *Snapshot) Answered(caller string, request []byte) *logv1.CompletedRequest {
	r, _ := s.state.answered.get(&logv1.CompletedRequest{Request: &logv1.Request{Caller: caller, Id: request}})
	return r
}

// Trail returns the audit trail. Readers share it and must not change it.
func (s *Snapshot) Trail() *audit.Trail { return &s.state.trail }

// Version returns the version that an Expect of the object compares: for a task the index
// of the last decision, for other objects the index of the last write, and 0 if the
// object does not exist.
func (s *Snapshot) Version(kind logv1.Kind, key []byte) uint64 { return s.state.version(kind, key) }
