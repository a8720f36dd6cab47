package store

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// operate applies one operation. Its messages become part of the state.
func (s *state) operate(op *logv1.Operation) *Conflict {
	switch op := op.GetOp().(type) {
	case *logv1.Operation_PutCluster:
		return s.putCluster(op.PutCluster)
	case *logv1.Operation_PutNode:
		return s.putNode(op.PutNode)
	case *logv1.Operation_PutMember:
		return s.putMember(op.PutMember)
	case *logv1.Operation_PutService:
		return s.putService(op.PutService)
	case *logv1.Operation_PutRevision:
		return s.putRevision(op.PutRevision)
	case *logv1.Operation_CreateTask:
		return s.createTask(op.CreateTask)
	case *logv1.Operation_Decide:
		return s.decide(op.Decide)
	case *logv1.Operation_Report:
		s.report(op.Report)
		return nil
	case *logv1.Operation_Delete:
		return s.remove(op.Delete)
	case *logv1.Operation_Claim:
		return s.claim(op.Claim)
	case *logv1.Operation_Release:
		return s.release(op.Release)
	case *logv1.Operation_NodeObservation:
		s.nodeSeen(op.NodeObservation)
		return nil
	case *logv1.Operation_NodeRole:
		s.nodeRole(op.NodeRole)
		return nil
	case *logv1.Operation_Event:
		s.note(Change{Kind: KindNote, Note: op.Event})
		return nil
	case *logv1.Operation_Reports:
		s.mergeReports(op.Reports)
		return nil
	case *logv1.Operation_PutUser:
		return s.putUser(op.PutUser)
	case *logv1.Operation_PutToken:
		return s.putToken(op.PutToken)
	case *logv1.Operation_PutNetwork:
		return s.putNetwork(op.PutNetwork)
	case *logv1.Operation_PutFile:
		return s.putFile(op.PutFile)
	case *logv1.Operation_PutVolume:
		return s.putVolume(op.PutVolume)
	case *logv1.Operation_PutNodeFailure:
		return s.putNodeFailure(op.PutNodeFailure)
	case *logv1.Operation_PutTeam:
		return s.putTeam(op.PutTeam)
	case *logv1.Operation_PutClusterVolume:
		return s.putClusterVolume(op.PutClusterVolume)
	case *logv1.Operation_PutIssuer:
		return s.putIssuer(op.PutIssuer)
	case *logv1.Operation_PutDeployment:
		return s.putDeployment(op.PutDeployment)
	case *logv1.Operation_DeploymentProgress:
		return s.advanceDeployment(op.DeploymentProgress)
	case *logv1.Operation_NodeNumber:
		return s.setNodeNumber(op.NodeNumber)
	case *logv1.Operation_RaiseFeatureLevel:
		return s.raiseFeatureLevel(op.RaiseFeatureLevel)
	case *logv1.Operation_HashState:
		s.hashRequested = true
		return nil
	case *logv1.Operation_LeaseEnded:
		s.leaseEnded(op.LeaseEnded)
		return nil
	}
	return conflictf(0, nil, "operation of an unknown kind")
}

// newMeta returns the metadata of an object that is written now. old is the metadata of the
// object that it replaces, nil for a new object.
func (s *state) newMeta(old *modelv1.Meta) *modelv1.Meta {
	m := &modelv1.Meta{Version: s.index, CreatedIndex: s.index, CreatedAt: s.now, UpdatedAt: s.now}
	if old != nil {
		m.CreatedIndex, m.CreatedAt = old.GetCreatedIndex(), old.GetCreatedAt()
	}
	return m
}

// checkID returns a Conflict if key is not a valid id.
func checkID(kind logv1.Kind, key []byte) *Conflict {
	if len(key) == id.Size && !id.Of(key).IsZero() {
		return nil
	}
	return conflictf(kind, key, "has an id of %d bytes, want %d that are not zero", len(key), id.Size)
}

func (s *state) putCluster(c *modelv1.Cluster) *Conflict {
	if bad := checkID(KindCluster, c.GetId()); bad != nil {
		return bad
	}
	if was := s.cluster; was != nil && was.GetFips() != c.GetFips() {
		return conflictf(KindCluster, c.GetId(), "cannot change FIPS 140-3 mode after it was created: the mode is %v, the change has %v", was.GetFips(), c.GetFips())
	}
	old := s.cluster
	if old != nil && !bytes.Equal(old.GetId(), c.GetId()) {
		return conflictf(KindCluster, c.GetId(), "is not the cluster this state belongs to, %s", id.Of(old.GetId()))
	}
	if r := c.GetRoot(); len(r.GetExternal()) > 0 && len(r.GetKey()) > 0 {
		return conflictf(KindCluster, c.GetId(), "has a root CA with both a key and an external CA")
	}
	c.Meta = s.newMeta(old.GetMeta())
	c.FeatureLevel = max(c.GetFeatureLevel(), old.GetFeatureLevel()) // the feature level never falls
	s.setHistoryStart(old, c)
	s.setFormerLeases(old, c)
	s.replaceCluster(c)
	s.beginSecretRecords(old)
	if c.GetHistoryIndex() > old.GetHistoryIndex() {
		s.restoreClusterVolumes()
		s.restoreDeployments()
	}
	return nil
}

// putNode writes the record of a node. For an existing node it keeps status, description, number,
// volumes_index, lease_ended and secrets: other operations write them.
func (s *state) putNode(n *modelv1.Node) *Conflict {
	if bad := checkID(KindNode, n.GetId()); bad != nil {
		return bad
	}
	old, had := s.nodes.get(n)
	if had {
		n.Status, n.Description, n.Number = old.GetStatus(), old.GetDescription(), old.GetNumber()
		n.VolumesIndex, n.LeaseEnded, n.Secrets = old.GetVolumesIndex(), old.GetLeaseEnded(), old.GetSecrets()
	}
	n.Meta = s.newMeta(old.GetMeta())
	put(s, &s.nodes, n, Change{Kind: KindNode, Key: n.GetId()})
	return nil
}

func (s *state) nodeSeen(seen *logv1.NodeObservation) {
	old, ok := s.nodes.get(&modelv1.Node{Id: seen.GetNode()})
	if !ok {
		return
	}
	if reported := seen.GetVolumeGenerations(); len(reported) > 0 { // such an operation has nothing else
		s.compareGenerations(seen.GetNode(), reported)
		return
	}
	n := proto.CloneOf(old)
	if seen.GetStatus() != nil {
		n.Status = seen.GetStatus()
	}
	if seen.GetDescription() != nil {
		s.findVolumes(n, seen.GetDescription())
		n.Description = s.withOwnKeys(old, seen.GetDescription())
		s.clearOlder(n)
	}
	put(s, &s.nodes, n, Change{Kind: KindNode, Key: n.GetId()})
}

// nodeRole writes the current role of a node. It never conflicts, because it accompanies
// a change of the raft group that is already made. A role with a reason differs from the
// operator's request, so it also replaces the desired role.
func (s *state) nodeRole(role *logv1.NodeRole) {
	old, ok := s.nodes.get(&modelv1.Node{Id: role.GetNode()})
	if !ok || old.GetRole() == role.GetRole() && role.GetReason() == "" {
		return
	}
	n := proto.CloneOf(old)
	n.Role, n.RoleReason = role.GetRole(), role.GetReason()
	if n.GetRoleReason() != "" {
		n.Spec = cmp.Or(n.GetSpec(), &modelv1.NodeSpec{})
		n.Spec.Role = n.GetRole()
	}
	n.Meta = s.newMeta(old.GetMeta())
	put(s, &s.nodes, n, Change{Kind: KindNode, Key: n.GetId()})
}

func (s *state) putMember(m *modelv1.Member) *Conflict {
	if m.GetRaftId() == 0 {
		return conflictf(KindMember, MemberKey(0), "has no raft id")
	}
	if bad := checkID(KindNode, m.GetNode()); bad != nil {
		return bad
	}
	old, _ := s.members.get(m)
	m.Meta = s.newMeta(old.GetMeta())
	put(s, &s.members, m, memberChange(m))
	return nil
}

func memberChange(m *modelv1.Member) Change {
	return Change{Kind: KindMember, Key: MemberKey(m.GetRaftId()), Node: id.Of(m.GetNode())}
}

func (s *state) putService(svc *modelv1.Service) *Conflict {
	if bad := checkID(KindService, svc.GetId()); bad != nil {
		return bad
	}
	old, had := s.services.get(svc)
	if had && old.GetSpec().GetExclusive() != svc.GetSpec().GetExclusive() {
		return conflictf(KindService, svc.GetId(), "cannot become exclusive or cease to be so")
	}
	if !sameAttachments(old.GetVirtualAddresses(), svc.GetVirtualAddresses()) {
		s.releaseAddresses(id.Of(svc.GetId()), AttachmentsFromProto(old.GetVirtualAddresses()))
		if bad := s.holdAddresses(id.Of(svc.GetId()), AttachmentsFromProto(svc.GetVirtualAddresses())); bad != nil {
			return bad
		}
	}
	svc.Meta = s.newMeta(old.GetMeta())
	put(s, &s.services, svc, Change{Kind: KindService, Key: svc.GetId()})
	return nil
}

// putRevision adds a revision. Revisions are immutable, so an existing one causes a
// Conflict.
func (s *state) putRevision(r *modelv1.Revision) *Conflict {
	if bad := checkID(KindService, r.GetService()); bad != nil {
		return bad
	}
	key := RevisionKey(id.Of(r.GetService()), r.GetNumber())
	if _, had := s.revisions.get(r); had {
		return conflictf(KindRevision, key, "exists already and never changes")
	}
	r.Meta = s.newMeta(nil)
	put(s, &s.revisions, r, revisionChange(r))
	for _, m := range volumeMountsOf(r) {
		put(s, &s.volumeMounts, m, Change{})
	}
	return nil
}

func revisionChange(r *modelv1.Revision) Change {
	service := id.Of(r.GetService())
	return Change{Kind: KindRevision, Key: RevisionKey(service, r.GetNumber()), Service: service}
}

// remove deletes an object and the claims that it owns; for a service also its revisions.
// Deleting an absent object succeeds. An object in use causes a Conflict.
func (s *state) remove(d *logv1.Delete) *Conflict {
	switch d.GetKind() {
	case KindRevision:
		return s.removeRevision(d.GetKey())
	case KindMember:
		if raftID, ok := ParseMemberKey(d.GetKey()); ok {
			if m, ok := s.members.get(&modelv1.Member{RaftId: raftID}); ok {
				drop(s, &s.members, m, memberChange(m))
				s.recordFormerManager(m)
			}
		}
		return nil
	case KindTask:
		if t, ok := s.task(id.Of(d.GetKey())); ok {
			return s.removeTask(t)
		}
		return nil
	case KindUser:
		s.removeUser(id.Of(d.GetKey()))
		return nil
	case KindToken:
		s.removeToken(id.Of(d.GetKey()))
		return nil
	case KindNetwork:
		return s.removeNetwork(id.Of(d.GetKey()))
	case KindSecret, KindConfig:
		return s.removeFile(id.Of(d.GetKey()))
	case KindVolume:
		s.removeVolume(id.Of(d.GetKey()))
		return nil
	case KindNodeFailure:
		s.removeNodeFailure(d.GetKey())
		return nil
	case KindTeam:
		s.removeTeam(id.Of(d.GetKey()))
		return nil
	case KindClusterVolume:
		return s.removeClusterVolume(d.GetKey())
	case KindIssuer:
		s.removeIssuer(id.Of(d.GetKey()))
		return nil
	case KindDeployment:
		s.removeDeployment(id.Of(d.GetKey()))
		return nil
	case KindNode, KindService:
		return s.removeOwner(d)
	}
	return conflictf(d.GetKind(), d.GetKey(), "is of a kind that cannot be deleted")
}

// removeOwner deletes a node or a service, unless other objects refer to it.
func (s *state) removeOwner(d *logv1.Delete) *Conflict {
	x := id.Of(d.GetKey())
	if s.version(d.GetKind(), d.GetKey()) == 0 {
		return nil
	}
	snap := Snapshot{state: s}
	for c := range snap.ClaimsOn(InUse(d.GetKind()), x.String()+"/") {
		return conflictf(d.GetKind(), d.GetKey(), "is in use by %s", id.Of(c.GetOwner()))
	}
	if d.GetKind() == KindNode {
		if m := snap.MemberByNode(x); m != nil {
			return conflictf(KindNode, d.GetKey(), "is still raft member %x", m.GetRaftId())
		}
		if v := s.volumeOf(x); v != nil {
			return conflictf(KindNode, d.GetKey(), "has the data of volume %s", v.GetName())
		}
		if bad := s.checkNoVolumeAttached(x); bad != nil {
			return bad
		}
		running := s.runningOn(x)
		if running != nil && !s.isCondemned(x) {
			return mayRunConflict(running)
		}
		n := s.node(x[:])
		drop(s, &s.nodes, &modelv1.Node{Id: x[:]}, Change{Kind: KindNode, Key: x.Bytes()})
		if running != nil { // a node that may be compromised is removed at once
			s.awaitLeases(n)
		}
	} else {
		for t := range snap.TasksByService(x) {
			return conflictf(KindService, d.GetKey(), "still has task %s", t.ID)
		}
		for _, r := range slices.Collect(snap.Revisions(x)) {
			s.dropRevision(r)
		}
		s.releaseAddresses(x, AttachmentsFromProto(s.service(x[:]).GetVirtualAddresses()))
		drop(s, &s.services, &modelv1.Service{Id: x[:]}, Change{Kind: KindService, Key: x.Bytes()})
	}
	s.dropClaimsOf(x)
	return nil
}

func (s *state) dropClaimsOf(owner id.ID) {
	snap := Snapshot{state: s}
	for _, c := range slices.Collect(snap.ClaimsOwnedBy(owner)) {
		s.dropClaim(c)
	}
}

// dropClaim deletes a claim, and the secret or config that is being removed if this was the last
// claim on it.
func (s *state) dropClaim(c *modelv1.Claim) {
	drop(s, &s.claims, c, claimChange(c))
	if c.GetKind() != InUse(KindSecret) && c.GetKind() != InUse(KindConfig) {
		return
	}
	if x, ok := usedObject(c); ok && s.file(x[:]).GetRemoving() {
		_ = s.removeFile(x) // a conflict means that another service or deployment has a claim
	}
}

// removeRevision deletes a revision, unless a task or its service refers to it.
func (s *state) removeRevision(key []byte) *Conflict {
	b, number, ok := parseRevisionKey(key)
	if !ok {
		return nil
	}
	snap, service := Snapshot{state: s}, id.ID(b)
	r := snap.Revision(service, number)
	if r == nil {
		return nil
	}
	svc := snap.Service(service)
	if number == svc.GetCurrent() || number == svc.GetPrevious() || number == svc.GetTarget() || number == svc.GetPreviousRelease() {
		return conflictf(KindRevision, key, "is in use by its service")
	}
	for t := range snap.TasksByService(service) {
		if t.Revision == number {
			return conflictf(KindRevision, key, "is in use by task %s", t.ID)
		}
	}
	s.dropRevision(r)
	return nil
}

func claimChange(c *modelv1.Claim) Change {
	return Change{Kind: KindClaim, Key: ClaimKey(c.GetKind(), c.GetKey())}
}

// claim adds a claim. A claim that exists causes a Conflict.
func (s *state) claim(c *modelv1.Claim) *Conflict {
	key := ClaimKey(c.GetKind(), c.GetKey())
	if c.GetKind() == "" || bytes.IndexByte([]byte(c.GetKind()), 0) >= 0 {
		return conflictf(KindClaim, key, "has no kind")
	}
	if bad := checkID(KindClaim, c.GetOwner()); bad != nil {
		return conflictf(KindClaim, key, "has no owner")
	}
	if old, had := s.claims.get(c); had {
		return conflictf(KindClaim, key, "belongs to %s already", id.Of(old.GetOwner()))
	}
	if other := s.excludingPort(c); other != nil {
		return conflictf(KindClaim, key, "is excluded by claim %s of %s", other.GetKey(), id.Of(other.GetOwner()))
	}
	c.Version = s.index
	put(s, &s.claims, c, claimChange(c))
	return nil
}

// excludingPort returns a claim of another service that excludes the port claim c, or nil. A
// port of every node cannot also be a port of single nodes.
func (s *state) excludingPort(c *modelv1.Claim) *modelv1.Claim {
	if c.GetKind() != ClaimPort {
		return nil
	}
	if port, ok := strings.CutSuffix(c.GetKey(), "/"+id.Of(c.GetOwner()).String()); ok {
		if other, had := s.claims.get(&modelv1.Claim{Kind: ClaimPort, Key: port}); had && !bytes.Equal(other.GetOwner(), c.GetOwner()) {
			return other
		}
		return nil
	}
	for other := range (&Snapshot{state: s}).ClaimsOn(ClaimPort, c.GetKey()+"/") {
		if !bytes.Equal(other.GetOwner(), c.GetOwner()) {
			return other
		}
	}
	return nil
}

// release deletes a claim. It causes a Conflict if another object owns the claim.
func (s *state) release(c *modelv1.Claim) *Conflict {
	old, had := s.claims.get(c)
	if !had || !bytes.Equal(old.GetOwner(), c.GetOwner()) {
		return conflictf(KindClaim, ClaimKey(c.GetKind(), c.GetKey()), "does not belong to %s", id.Of(c.GetOwner()))
	}
	s.dropClaim(old)
	return nil
}
