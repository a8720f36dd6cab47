package machine

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type option = grpc.CallOption

func (w *world) newNode(name string, labels map[string]string) *node {
	n := &node{Self: name == "m1", Node: &modelv1.Node{
		Id: id.New().Bytes(), Membership: modelv1.Membership_MEMBERSHIP_PENDING, Status: &modelv1.NodeStatus{}, Description: &modelv1.NodeDescription{Hostname: name},
		Spec: &modelv1.NodeSpec{Labels: maps.Clone(labels), Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
	}}
	w.nodes = append(w.nodes, n)
	return n
}

func (w *world) admit(n *node, role modelv1.Role) {
	n.Node.Membership, n.Node.Role = modelv1.Membership_MEMBERSHIP_ACCEPTED, role
	if role == modelv1.Role_ROLE_MANAGER {
		n.Manager = &controlv1.ManagerStatus{Voter: true, Leader: n.GetSelf()}
	}
}

// node also takes the beginning of an id, as the managers do.
func (w *world) node(ref string) (*node, error) {
	if at := slices.IndexFunc(w.nodes, func(n *node) bool { return strings.HasPrefix(idOf(n), ref) || hostnameOf(n) == ref }); at >= 0 {
		return w.nodes[at], nil
	}
	return nil, errdefs.ErrNotFound
}

func (w *world) deleteNode(x []byte) {
	w.nodes = slices.DeleteFunc(w.nodes, func(n *node) bool { return bytes.Equal(n.GetNode().GetId(), x) })
}

func (w *world) token(ref string) *modelv1.JoinToken {
	return w.tokens[slices.IndexFunc(w.tokens, func(t *modelv1.JoinToken) bool { return formatter.ID(t.GetId()) == ref })]
}

// enroll uses a token.
func (w *world) enroll(text, name string, key []byte) (*node, error) {
	token, err := ca.ParseToken(text)
	if err != nil {
		return nil, err
	}
	hash := sha256.Sum256(token.Secret.Reveal())
	return w.use(w.tokens[slices.IndexFunc(w.tokens, func(t *modelv1.JoinToken) bool { return bytes.Equal(t.GetSecretHash(), hash[:]) })], name, key)
}

func (w *world) use(t *modelv1.JoinToken, name string, key []byte) (*node, error) {
	if t.GetEnd() != 0 {
		return nil, errors.New("the token is used up")
	}
	n := w.newNode(name, t.GetLabels())
	n.Node.EnrolmentKey, t.End = key, modelv1.TokenEnd_TOKEN_END_USED_UP
	t.Used = []*modelv1.TokenUse{{Node: n.GetNode().GetId(), Key: key, From: "192.0.2.9", Verdict: modelv1.TokenVerdict_TOKEN_VERDICT_PENDING}}
	return n, nil
}

// call runs a method with the lock, and returns a copy of its answer.
func call[A proto.Message](ctx context.Context, w *world, method func() (A, error)) (none A, _ error) {
	if ctx.Err() != nil {
		return none, ctx.Err()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	answer, err := method()
	if err != nil {
		return none, err
	}
	return proto.CloneOf(answer), nil
}

func (w *world) GetCluster(context.Context, *controlv1.GetClusterRequest, ...option) (*controlv1.GetClusterResponse, error) {
	return &controlv1.GetClusterResponse{
		Cluster: &modelv1.Cluster{Fips: w.fips, Spec: &modelv1.ClusterSpec{Networks: w.networks}}, ManagerAddresses: []string{"192.0.2.1:2377"}, FeatureLevel: &controlv1.FeatureLevelStatus{Level: w.level},
	}, nil
}

func (w *world) ListNodes(ctx context.Context, _ *controlv1.ListNodesRequest, _ ...option) (*controlv1.ListNodesResponse, error) {
	return call(ctx, w, func() (*controlv1.ListNodesResponse, error) { return &controlv1.ListNodesResponse{Nodes: w.nodes}, nil })
}

func (w *world) GetNode(ctx context.Context, q *controlv1.GetNodeRequest, _ ...option) (*controlv1.GetNodeResponse, error) {
	return call(ctx, w, func() (*controlv1.GetNodeResponse, error) {
		n, err := w.node(q.GetRef())
		return &controlv1.GetNodeResponse{Node: n}, err
	})
}

func (w *world) UpdateNode(ctx context.Context, q *controlv1.UpdateNodeRequest, _ ...option) (*controlv1.UpdateNodeResponse, error) {
	return call(ctx, w, func() (*controlv1.UpdateNodeResponse, error) {
		n, err := w.node(q.GetRef())
		if err != nil {
			return nil, err
		}
		change := "label"
		switch {
		case q.Role != nil:
			change, n.Manager, n.Node.Role = "demote", nil, q.GetRole()
		case q.Availability != nil:
			change = strings.ToLower(strings.TrimPrefix(q.GetAvailability().String(), "AVAILABILITY_"))
		default:
			n.Node.Spec.Labels = q.GetLabelsAdd()
		}
		resp := &controlv1.UpdateNodeResponse{}
		if change == "drain" {
			w.drainedWith, resp.Warnings = time.Duration(q.GetDeadline()), w.stranded
		}
		return resp, w.event(hostnameOf(n) + " " + change)
	})
}

func (w *world) RemoveNode(ctx context.Context, q *controlv1.RemoveNodeRequest, _ ...option) (*controlv1.RemoveNodeResponse, error) {
	return call(ctx, w, func() (*controlv1.RemoveNodeResponse, error) {
		n, err := w.node(q.GetRef())
		if err != nil {
			return nil, err
		}
		if inRaft(n) {
			return nil, errors.New("the node is a manager")
		}
		w.deleteNode(n.GetNode().GetId())
		return nil, w.event("RemoveNode")
	})
}

func (w *world) CreateToken(ctx context.Context, q *controlv1.CreateTokenRequest, _ ...option) (*controlv1.CreateTokenResponse, error) {
	return call(ctx, w, func() (*controlv1.CreateTokenResponse, error) {
		t := &modelv1.JoinToken{
			Id: id.New().Bytes(), Root: keyOf("root"), SecretHash: q.GetSecretHash(), Role: q.GetRole(), Labels: q.GetLabels(),
			Name: q.GetName(), Uses: q.GetUses(), Approve: q.GetApprove(), ExpiresAt: q.GetTtl(),
		}
		w.tokens = append(w.tokens, t)
		return &controlv1.CreateTokenResponse{Token: t}, w.event("CreateToken")
	})
}

func (w *world) GetToken(ctx context.Context, q *controlv1.GetTokenRequest, _ ...option) (*controlv1.GetTokenResponse, error) {
	return call(ctx, w, func() (*controlv1.GetTokenResponse, error) {
		return &controlv1.GetTokenResponse{Token: w.token(q.GetRef())}, nil
	})
}

func (w *world) RevokeToken(ctx context.Context, q *controlv1.RevokeTokenRequest, _ ...option) (*controlv1.RevokeTokenResponse, error) {
	return call(ctx, w, func() (*controlv1.RevokeTokenResponse, error) {
		t := w.token(q.GetRef())
		for _, use := range t.GetUsed() {
			if use.GetVerdict() == modelv1.TokenVerdict_TOKEN_VERDICT_PENDING {
				use.Verdict = modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED
				w.deleteNode(use.GetNode())
			}
		}
		t.End = modelv1.TokenEnd_TOKEN_END_REVOKED
		return nil, w.event("RevokeToken")
	})
}

func (w *world) AcceptNode(ctx context.Context, q *controlv1.AcceptNodeRequest, _ ...option) (*controlv1.AcceptNodeResponse, error) {
	return call(ctx, w, func() (*controlv1.AcceptNodeResponse, error) {
		n, err := w.node(q.GetRef())
		for _, t := range w.tokens {
			if len(t.GetUsed()) > 0 && formatter.ID(t.GetUsed()[0].GetNode()) == q.GetRef() {
				t.Used[0].Verdict = verdictAccepted
				w.admit(n, t.GetRole())
			}
		}
		return nil, errors.Join(err, w.event("AcceptNode"))
	})
}

func (w *world) RejectNode(ctx context.Context, q *controlv1.RejectNodeRequest, _ ...option) (*controlv1.RejectNodeResponse, error) {
	return call(ctx, w, func() (*controlv1.RejectNodeResponse, error) {
		n, err := w.node(q.GetRef())
		w.deleteNode(n.GetNode().GetId())
		return nil, errors.Join(err, w.event("RejectNode"))
	})
}

// CheckNodeNetwork reports a fault for a node with the name firewalled. At the first call, that node has no peers yet.
// It fails for a node with the name busy.
func (w *world) CheckNodeNetwork(ctx context.Context, q *controlv1.CheckNodeNetworkRequest, _ ...option) (*controlv1.CheckNodeNetworkResponse, error) {
	return call(ctx, w, func() (*controlv1.CheckNodeNetworkResponse, error) {
		n, _ := w.node(q.GetRef())
		if hostnameOf(n) == "busy" {
			return nil, errors.New("the node does not answer")
		}
		if hostnameOf(n) != "firewalled" {
			return &controlv1.CheckNodeNetworkResponse{Network: &localv1.CheckNetworkResponse{Links: []*localv1.NetworkLink{{Node: 1}}}}, nil
		}
		if w.networkChecks++; w.networkChecks == 1 {
			return nil, nil
		}
		return &controlv1.CheckNodeNetworkResponse{Network: &localv1.CheckNetworkResponse{Faults: []string{"UDP port 51820 may be blocked"}}}, nil
	})
}

func (w *world) ListServices(ctx context.Context, _ *controlv1.ListServicesRequest, _ ...option) (*controlv1.ListServicesResponse, error) {
	return call(ctx, w, func() (*controlv1.ListServicesResponse, error) {
		return &controlv1.ListServicesResponse{Services: w.services}, nil
	})
}

func (w *world) ListTasks(ctx context.Context, q *controlv1.ListTasksRequest, _ ...option) (*controlv1.ListTasksResponse, error) {
	return call(ctx, w, func() (*controlv1.ListTasksResponse, error) {
		return &controlv1.ListTasksResponse{Tasks: slices.DeleteFunc(slices.Clone(w.tasks), func(t *controlv1.TaskView) bool {
			return formatter.ID(t.GetTask().GetNode()) != q.GetFilter().GetNodes()[0]
		})}, nil
	})
}

func (w *world) ListVolumes(_ context.Context, q *controlv1.ListVolumesRequest, _ ...option) (*controlv1.ListVolumesResponse, error) {
	resp := &controlv1.ListVolumesResponse{Volumes: []*controlv1.VolumeView{{Volume: &modelv1.NodeVolume{Name: "cache"}}}}
	for _, name := range w.pinned {
		resp.Volumes = append(resp.Volumes, &controlv1.VolumeView{Pinned: true, Volume: &modelv1.NodeVolume{Name: name}})
	}
	if w.silent {
		return &controlv1.ListVolumesResponse{Warnings: []string{"no answer"}}, nil
	}
	for name, pinnedElsewhere := range w.copies {
		v := &modelv1.NodeVolume{Name: name}
		view := &controlv1.VolumeView{Volume: v}
		for _, s := range w.services {
			if slices.ContainsFunc(s.GetTemplate().GetContainer().GetMounts(), func(m *modelv1.Mount) bool { return m.GetSource() == name }) {
				v.Tasks, view.Services = [][]byte{{1}}, append(view.Services, s.GetService().GetSpec().GetName())
			}
		}
		resp.Volumes = append(resp.Volumes, view)
		if pinnedElsewhere && len(q.GetFilter().GetNodes()) == 0 {
			resp.Volumes = append(resp.Volumes, &controlv1.VolumeView{Pinned: true, Volume: v})
		}
	}
	return resp, nil
}

func (w *world) GetService(_ context.Context, q *controlv1.GetServiceRequest, _ ...option) (*controlv1.GetServiceResponse, error) {
	i := slices.IndexFunc(w.services, func(s *controlv1.ServiceView) bool { return s.GetService().GetSpec().GetName() == q.GetRef() })
	return &controlv1.GetServiceResponse{Service: w.services[i]}, nil
}

// addService adds a service that has its two tasks, one of them on a host.
func (w *world) addService(name, host string) *controlv1.ServiceView {
	s := &controlv1.ServiceView{Service: &modelv1.Service{Id: []byte(name), Spec: &modelv1.ServiceSpec{Name: name}}, Running: 2, Desired: 2, Status: &controlv1.ServiceStatus{}}
	w.services = append(w.services, s)
	w.tasks = append(w.tasks, &controlv1.TaskView{Task: &modelv1.Task{
		Service: []byte(name), Node: w.hosts[host].node.GetNode().GetId(), Status: &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_RUNNING},
	}})
	return s
}
