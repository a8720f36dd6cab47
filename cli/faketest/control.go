package faketest

import (
	"context"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// WorkerToken and ManagerToken are the fake's join tokens.
const (
	WorkerToken  = "SWMTKN-1-" + digest + "-" + "6aj42alvbpqb0y9zzxgy127ko"
	ManagerToken = "SWMTKN-1-" + digest + "-" + "0j42alvbpqb0y9zzxgy127koa"
	digest       = "0zq5k1zwxqo8hills9d3ezxu2dzxwuy3t2dcz4vdc1kj01saiy"
)

// find returns the only object that matches ref.
func find[T any](kind string, all []T, ref string, name func(T) []string) (none T, err error) {
	var named, prefixed []T
	for _, o := range all {
		names := name(o)
		switch {
		case slices.Contains(names, ref):
			named = append(named, o)
		case strings.HasPrefix(names[0], ref):
			prefixed = append(prefixed, o)
		}
	}
	for _, list := range [][]T{named, prefixed} {
		if len(list) == 1 {
			return list[0], nil
		}
		if len(list) > 1 {
			var ids []string
			for _, o := range list {
				ids = append(ids, name(o)[0])
			}
			return none, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%s %s is ambiguous (%d matches found)", kind, ref, len(list)),
				"use the id of one of them: "+strings.Join(ids, ", "))
		}
	}
	return none, rpc.Errorf(errdefs.ErrNotFound, "%s %s not found", kind, ref)
}

func (s *Swarm) node(ref string) (*controlv1.NodeView, error) {
	return find("node", s.Nodes, ref, func(n *controlv1.NodeView) []string {
		names := []string{formatter.ID(n.GetNode().GetId()), n.GetNode().GetDescription().GetHostname()}
		if n.GetSelf() {
			names = append(names, "self")
		}
		return names
	})
}

func (s *Swarm) service(ref string) (*controlv1.ServiceView, error) {
	return find("service", s.Services, ref, func(v *controlv1.ServiceView) []string {
		return []string{formatter.ID(v.GetService().GetId()), v.GetService().GetSpec().GetName()}
	})
}

// GetCluster implements the Control service.
func (s *Swarm) GetCluster(context.Context, *controlv1.GetClusterRequest) (*controlv1.GetClusterResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Cluster, s.recordCall("GetCluster")
}

// UpdateCluster implements the Control service.
func (s *Swarm) UpdateCluster(_ context.Context, q *controlv1.UpdateClusterRequest) (*controlv1.UpdateClusterResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("UpdateCluster"); err != nil {
		return nil, err
	}
	s.Cluster = proto.CloneOf(s.Cluster)
	addresses, err := floatingspec.Edit(s.Cluster.GetCluster().GetFloatingAddresses(), q.GetAddAddresses(), q.GetRemoveAddresses())
	if err != nil {
		return nil, err
	}
	s.Cluster.Cluster.Spec, s.Cluster.Cluster.FloatingAddresses = q.GetSpec(), addresses
	if s.Upload != nil {
		login, _ := s.findFile(modelv1.FileKind_FILE_KIND_SECRET, q.GetSpec().GetBackup().GetLogin())
		b := &modelv1.BackupStatus{SavedBy: "dev01", Failure: s.Upload(string(login.GetData()))}
		if s.Cluster.Cluster.Backups = b; b.GetFailure() != "" {
			b.Failures = 1
		}
	}
	return &controlv1.UpdateClusterResponse{Cluster: s.Cluster.GetCluster()}, nil
}

// GetJoinToken implements the Control service.
func (s *Swarm) GetJoinToken(_ context.Context, q *controlv1.GetJoinTokenRequest) (*controlv1.GetJoinTokenResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &controlv1.GetJoinTokenResponse{Token: token(q.GetRole()), Address: "192.0.2.1:2377"}, s.recordCall("GetJoinToken")
}

func token(r modelv1.Role) string {
	if r == modelv1.Role_ROLE_MANAGER {
		return ManagerToken
	}
	return WorkerToken
}

// RotateJoinToken implements the Control service.
func (s *Swarm) RotateJoinToken(_ context.Context, q *controlv1.RotateJoinTokenRequest) (*controlv1.RotateJoinTokenResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &controlv1.RotateJoinTokenResponse{Token: token(q.GetRole()), Address: "192.0.2.1:2377"}, s.recordCall("RotateJoinToken")
}

// ListNodes implements the Control service. It filters by name and role.
func (s *Swarm) ListNodes(_ context.Context, q *controlv1.ListNodesRequest) (*controlv1.ListNodesResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resp := &controlv1.ListNodesResponse{Clock: Epoch.UnixNano()}
	for _, n := range s.Nodes {
		f := q.GetFilter()
		named := len(f.GetNames()) == 0 || slices.ContainsFunc(f.GetNames(), func(p string) bool {
			return strings.HasPrefix(n.GetNode().GetDescription().GetHostname(), p)
		})
		if named && (len(f.GetRoles()) == 0 || slices.Contains(f.GetRoles(), n.GetNode().GetRole())) {
			resp.Nodes = append(resp.Nodes, proto.CloneOf(n))
		}
	}
	resp.Nodes, resp.NextPage = onePage(q.GetPage(), resp.Nodes)
	return resp, s.recordCall("ListNodes")
}

// GetNode implements the Control service.
func (s *Swarm) GetNode(_ context.Context, q *controlv1.GetNodeRequest) (*controlv1.GetNodeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("GetNode"); err != nil {
		return nil, err
	}
	n, err := s.node(q.GetRef())
	if m := n.GetManager(); m != nil && !m.GetVoter() {
		s.LearnerPolls--
		m.Voter = s.LearnerPolls == 0
	}
	if n.GetManager() != nil && !n.GetManager().GetWitness() && n.GetNode().GetRole() == modelv1.Role_ROLE_WORKER {
		if s.DemotionPolls--; s.DemotionPolls <= 0 {
			n.Manager = nil
		}
	}
	return &controlv1.GetNodeResponse{Node: proto.CloneOf(n), Clock: Epoch.UnixNano()}, err
}

// CheckNodeNetwork implements the Control service. It returns NodeNetwork.
func (s *Swarm) CheckNodeNetwork(ctx context.Context, q *controlv1.CheckNodeNetworkRequest) (*controlv1.CheckNodeNetworkResponse, error) {
	if s.AskNode != nil {
		s.AskNode(ctx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.NodeNetwork, s.recordCall(strings.TrimSpace("CheckNodeNetwork " + q.GetFrom() + " " + q.GetTo()))
}

// Explain implements the Control service. It returns Explanation.
func (s *Swarm) Explain(_ context.Context, q *controlv1.ExplainRequest) (*controlv1.ExplainResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Explanation, s.recordCall("Explain " + q.GetRef())
}

// UpdateNode implements the Control service. A new role takes effect at once.
func (s *Swarm) UpdateNode(_ context.Context, q *controlv1.UpdateNodeRequest) (*controlv1.UpdateNodeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("UpdateNode"); err != nil {
		return nil, err
	}
	n, err := s.node(q.GetRef())
	if err != nil {
		return nil, err
	}
	s.NodeUpdate = q
	resp := &controlv1.UpdateNodeResponse{Unchanged: q.Role != nil && n.Node.Role == q.GetRole() && !n.GetManager().GetWitness()}
	if q.GetWitness() {
		n.Node.Spec.Witness = true
		n.Manager = &controlv1.ManagerStatus{Reachability: controlv1.ManagerStatus_REACHABILITY_REACHABLE, Witness: true, Voter: s.managers()%2 == 0}
	}
	if q.Role != nil && !resp.Unchanged {
		n.Node.Spec.Role, n.Node.Role = q.GetRole(), q.GetRole()
		if s.DemotionPolls == 0 {
			n.Manager = nil
		}
		if q.GetRole() == modelv1.Role_ROLE_MANAGER {
			n.Manager = &controlv1.ManagerStatus{Reachability: controlv1.ManagerStatus_REACHABILITY_REACHABLE, Voter: s.LearnerPolls == 0}
		}
	}
	if q.Availability != nil {
		n.Node.Spec.Availability = q.GetAvailability()
	}
	if q.GetRevoke() {
		n.Node.Revoked, n.Node.RevokedAt = n.Node.GetCurrent().GetGeneration(), Epoch.UnixNano()
	}
	if s.managers() == 2 {
		resp.Warnings = []string{"the swarm has two managers now: if either is lost, nobody can control it"}
	}
	s.notifyWatches()
	resp.Node, resp.DeadlineIsSoft = proto.CloneOf(n), s.SoftDeadline
	resp.Node.Self = n.GetSelf() && !s.Follower
	return resp, nil
}

func (s *Swarm) managers() (count int) {
	for _, n := range s.Nodes {
		if n.GetManager() != nil {
			count++
		}
	}
	return count
}

// RemoveNode implements the Control service.
func (s *Swarm) RemoveNode(_ context.Context, q *controlv1.RemoveNodeRequest) (*controlv1.RemoveNodeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("RemoveNode"); err != nil {
		return nil, err
	}
	n, err := s.node(q.GetRef())
	if err != nil {
		return nil, err
	}
	if n.GetManager() != nil {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s is a manager", q.GetRef()),
			`demote it first: "ctl node demote `+q.GetRef()+`"`)
	}
	s.Nodes = slices.DeleteFunc(s.Nodes, func(o *controlv1.NodeView) bool { return o == n })
	s.notifyWatches()
	return &controlv1.RemoveNodeResponse{Id: n.Node.Id}, nil
}

// CheckSwarm implements the Control service. It has one check, which finds no weakness.
func (s *Swarm) CheckSwarm(context.Context, *controlv1.CheckSwarmRequest) (*controlv1.CheckSwarmResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &controlv1.CheckSwarmResponse{Checks: []*controlv1.SwarmCheck{{Name: "join-tokens"}}}, s.recordCall("CheckSwarm")
}

// ListTeams implements the Control service. The swarm has no teams.
func (s *Swarm) ListTeams(context.Context, *controlv1.ListTeamsRequest) (*controlv1.ListTeamsResponse, error) {
	return &controlv1.ListTeamsResponse{}, nil
}
