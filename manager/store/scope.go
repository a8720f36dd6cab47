package store

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/teamspec"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A teamScope limits a Snapshot and its transactions to the objects of some teams.
type teamScope struct {
	teams []*modelv1.TeamSpec
	whole *Snapshot
	// writing is the version of the objects that a transaction has written; 0 outside of one.
	writing uint64
}

// ForTeams returns the part of the state that the users of the named teams may read. Objects of others do not exist in it,
// and its transactions change only objects of these teams.
func (s *Snapshot) ForTeams(names []string) *Snapshot {
	var teams []*modelv1.TeamSpec
	for _, name := range names {
		if t := s.TeamByName(name); t != nil {
			teams = append(teams, t.GetSpec())
		}
	}
	return teamScope{teams: teams, whole: s.Whole()}.snapshot()
}

// Whole returns the state without the scope of ForTeams. It is for what all teams share, such as free ports and room on
// nodes. No name from it may reach the caller. Package arch lists the files that use it.
func (s *Snapshot) Whole() *Snapshot {
	if s.scope != nil {
		return s.scope.whole
	}
	return s
}

// IsForTeams reports whether the snapshot has the scope of ForTeams.
func (s *Snapshot) IsForTeams() bool { return s.scope != nil }

// InScope reports whether a transaction on the snapshot may write objects with the name.
func (s *Snapshot) InScope(name string) bool { return s.scope == nil || s.scope.owns(name) }

func (sc teamScope) owns(name string) bool {
	return slices.ContainsFunc(sc.teams, func(t *modelv1.TeamSpec) bool { return teamspec.Owns(t, name) })
}

var emptyState = sync.OnceValue(newState)

// snapshot begins with an empty state, so a kind of object that it does not list stays hidden. The result shares the trees of
// the whole state, and so follows the writes of a transaction.
func (sc teamScope) snapshot() *Snapshot {
	all, s := sc.whole.state, new(*emptyState())
	s.index, s.now, s.cluster = all.index, all.now, clusterForTeams(all.cluster)
	s.nodes, s.members, s.answered = all.nodes, all.members, all.answered // a caller finds only its own answers

	s.teams = all.teams.where(func(t *modelv1.Team) bool { return sc.owns(t.GetSpec().GetName()) })
	s.services = all.services.where(func(svc *modelv1.Service) bool { return sc.owns(svc.GetSpec().GetName()) })
	s.files = all.files.where(func(f *modelv1.File) bool { return sc.owns(f.GetSpec().GetName()) })
	s.clusterVolumes = all.clusterVolumes.where(func(v *modelv1.ClusterVolume) bool { return sc.owns(v.GetSpec().GetName()) })
	s.volumes = all.volumes.where(func(v *modelv1.Volume) bool { return sc.owns(v.GetName()) })
	s.deployments = all.deployments.where(func(d *modelv1.Deployment) bool { return sc.owns(d.GetStack()) })
	s.networks = all.networks.where(func(n *modelv1.Network) bool {
		return slices.ContainsFunc(sc.teams, func(t *modelv1.TeamSpec) bool { return teamspec.MayJoin(t, n.GetSpec().GetName()) })
	})

	// A transaction writes the claims and the first revision of a new object before the object.
	s.revisions = all.revisions.where(func(r *modelv1.Revision) bool {
		return r.GetMeta().GetVersion() == sc.writing || s.service(r.GetService()) != nil
	})
	s.claims = all.claims.where(func(c *modelv1.Claim) bool {
		return c.GetVersion() == sc.writing || s.nameOf(c.GetOwner()) != "" || sc.ownsMark(c)
	})
	s.tasks = all.tasks.where(func(t *Task) bool { return s.service(t.Service[:]) != nil })
	s.taskCounts = all.taskCounts.where(func(c *serviceTasks) bool { return s.service(c.service[:]) != nil })
	s.volumeMounts = all.volumeMounts.where(func(m *volumeMount) bool { return s.service(m.service[:]) != nil })
	s.addresses = all.addresses.where(func(h *AddressHolder) bool {
		_, isTask := s.task(h.Owner)
		return isTask || s.service(h.Owner[:]) != nil
	})
	return &Snapshot{state: s, clock: sc.whole.clock, scope: &sc}
}

// clusterForTeams returns the fields of the cluster that decide how services run. It has no keys.
func clusterForTeams(c *modelv1.Cluster) *modelv1.Cluster {
	spec := c.GetSpec()
	return &modelv1.Cluster{
		Meta: c.GetMeta(), Id: c.GetId(), History: c.GetHistory(), HistoryIndex: c.GetHistoryIndex(), HistoryAt: c.GetHistoryAt(),
		FeatureLevel: c.GetFeatureLevel(), Fips: c.GetFips(), LongestLease: c.GetLongestLease(), FormerLeases: c.GetFormerLeases(),
		ImageTrust: c.GetImageTrust(), ServiceCa: serviceca.Public(c.GetServiceCa()), FloatingAddresses: c.GetFloatingAddresses(),
		Root: &modelv1.RootCA{Certificates: c.GetRoot().GetCertificates()},
		Spec: &modelv1.ClusterSpec{
			Name: spec.GetName(), HeartbeatPeriod: spec.GetHeartbeatPeriod(), Lease: spec.GetLease(), TaskHistory: spec.GetTaskHistory(), Networks: spec.GetNetworks(),
			ExclusiveGrace: spec.GetExclusiveGrace(), ContainerDefaults: spec.GetContainerDefaults(), DrainDeadline: spec.GetDrainDeadline(),
			DefaultUserns: spec.GetDefaultUserns(), ServiceCerts: spec.GetServiceCerts(),
		},
	}
}

// nameOf returns the name of the object with an id, if it is of a kind that teams own. Otherwise it returns "". A
// deployment has the name of its stack.
func (s *state) nameOf(key []byte) string {
	if svc := s.service(key); svc != nil {
		return svc.GetSpec().GetName()
	}
	if n := s.network(key); n != nil {
		return n.GetSpec().GetName()
	}
	if f := s.file(key); f != nil {
		return f.GetSpec().GetName()
	}
	if v := s.volume(key); v != nil {
		return v.GetName()
	}
	if d := s.deployment(key); d != nil {
		return d.GetStack()
	}
	return s.team(key).GetSpec().GetName()
}

// run runs fn. With a scope, it then refuses the transaction if an operation leaves the scope. Handlers refuse such
// requests earlier and with better words.
func (tx *Tx) run(fn func(*Tx) error) error {
	if err := fn(tx); err != nil || tx.scope == nil {
		return err
	}
	tx.ExpectAdmissionRules()
	for _, op := range tx.unit.GetOperations() {
		if !tx.mayWrite(objectOfOperation(op)) && !tx.scope.ownsMark(cmp.Or(op.GetClaim(), op.GetRelease())) && !tx.endsKeptTask(op) {
			return fmt.Errorf("the change concerns an object outside of the user's teams: %w", errdefs.ErrPermissionDenied)
		}
	}
	return nil
}

// mayWrite reports whether the teams own an object before and after the transaction. They may also create the isolated
// network, as its first service does.
func (tx *Tx) mayWrite(key []byte) bool {
	before, after := tx.base.Whole().state.nameOf(key), tx.Whole().state.nameOf(key)
	if before == "" {
		return tx.scope.owns(after) || tx.state.network(key).GetSpec().GetName() == clusterspec.IsolatedNetwork
	}
	keepsName := after == "" || after == before
	replaces := tx.state.volume(key).GetReplacement() != nil && tx.TeamOf(after) == tx.TeamOf(before)
	return tx.scope.owns(before) && (keepsName || replaces)
}

// objectOfOperation returns the id of the object that an operation writes, or nil if teams may not use the operation.
func objectOfOperation(op *logv1.Operation) []byte {
	switch op := op.GetOp().(type) {
	case *logv1.Operation_PutService:
		return op.PutService.GetId()
	case *logv1.Operation_PutRevision:
		return op.PutRevision.GetService()
	case *logv1.Operation_PutNetwork:
		return op.PutNetwork.GetId()
	case *logv1.Operation_PutFile:
		return op.PutFile.GetId()
	case *logv1.Operation_PutVolume:
		return op.PutVolume.GetId()
	case *logv1.Operation_PutDeployment:
		return op.PutDeployment.GetId()
	case *logv1.Operation_DeploymentProgress:
		return op.DeploymentProgress.GetDeployment()
	case *logv1.Operation_Claim:
		return ownerUnlessStack(op.Claim)
	case *logv1.Operation_Release:
		return ownerUnlessStack(op.Release)
	case *logv1.Operation_Delete:
		switch op.Delete.GetKind() {
		case KindSecret, KindConfig, KindVolume, KindDeployment:
			return op.Delete.GetKey()
		}
	}
	return nil
}

func ownerUnlessStack(c *modelv1.Claim) []byte {
	if c.GetKind() == ClaimTeamStack {
		return nil
	}
	return c.GetOwner()
}
