package dockerapi

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (s *Server) listNodes(r *http.Request) (response, error) {
	f, err := readFilters(r, "id", "name", "label", "node.label", "role", "membership")
	if err != nil {
		return response{}, err
	}
	all, err := s.nodes(r.Context())
	if err != nil {
		return response{}, err
	}
	root, err := s.api.GetRoot(r.Context(), &controlv1.GetRootRequest{})
	if err != nil {
		return response{}, err
	}
	trusted := newTrust(root.GetRoot().GetCertificates())
	out := []swarm.Node{}
	for _, v := range all {
		if n := dockerNode(v, trusted); f.matchNode(n, v) {
			out = append(out, n)
		}
	}
	return response{body: out}, nil
}

func (f filters) matchNode(n swarm.Node, v *controlv1.NodeView) bool {
	membership := "accepted"
	if awaitsApproval(v.GetNode()) {
		membership = "pending"
	}
	return f.hasPrefix("id", n.ID) && f.hasPrefix("name", n.Description.Hostname, n.Spec.Name) &&
		f.hasLabels("label", n.Description.Engine.Labels) && f.hasLabels("node.label", n.Spec.Labels) &&
		f.has("role", string(n.Spec.Role)) && f.has("membership", membership)
}

func (s *Server) getNode(r *http.Request) (response, error) {
	resp, err := s.node(r.Context(), r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	return response{body: dockerNode(resp.GetNode(), newTrust(resp.GetRoots()))}, nil
}

func (s *Server) node(ctx context.Context, ref string) (*controlv1.GetNodeResponse, error) {
	return s.api.GetNode(ctx, &controlv1.GetNodeRequest{Ref: ref})
}

// updateNode changes a node. Docker sends the whole spec, and the control API takes only changes.
func (s *Server) updateNode(r *http.Request) (response, error) {
	version, err := readVersion(r)
	if err != nil {
		return response{}, err
	}
	var want swarm.NodeSpec
	if _, err := readBody(r, &want); err != nil {
		return response{}, err
	}
	ref := r.PathValue("id")
	now, err := s.node(r.Context(), ref)
	if err != nil {
		return response{}, err
	}
	req, err := nodeChanges(now.GetNode().GetNode().GetSpec(), want)
	if err != nil {
		return response{}, err
	}
	req.RequestId, req.Ref, req.Version = requestID(), ref, version
	_, err = s.api.UpdateNode(r.Context(), req)
	return response{}, err
}

// nodeChanges returns the changes that lead from a node's spec to another one. An empty role or
// availability does not change.
func nodeChanges(old *modelv1.NodeSpec, want swarm.NodeSpec) (*controlv1.UpdateNodeRequest, error) {
	req := &controlv1.UpdateNodeRequest{}
	if want.Name != old.GetName() {
		req.Name = &want.Name
	}
	if want.Role != "" {
		role, ok := enumValue[modelv1.Role](modelv1.Role_value, "ROLE_", string(want.Role))
		if !ok {
			return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "invalid Role: %q", want.Role)
		}
		if role != old.GetRole() {
			req.Role = &role
		}
	}
	if want.Availability != "" {
		availability, ok := enumValue[modelv1.Availability](modelv1.Availability_value, "AVAILABILITY_", string(want.Availability))
		if !ok {
			return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "invalid Availability: %q", want.Availability)
		}
		if availability != old.GetAvailability() {
			req.Availability = &availability
		}
	}
	for _, key := range slices.Sorted(maps.Keys(old.GetLabels())) {
		if _, kept := want.Labels[key]; !kept {
			req.LabelsRm = append(req.LabelsRm, key)
		}
	}
	for key, value := range want.Labels {
		if have, ok := old.GetLabels()[key]; !ok || have != value {
			if req.LabelsAdd == nil {
				req.LabelsAdd = map[string]string{}
			}
			req.LabelsAdd[key] = value
		}
	}
	if want.Availability == swarm.NodeAvailabilityDrain && proto.Size(req) == 0 { // a repeated drain, which can end a deadline
		req.Availability = modelv1.Availability_AVAILABILITY_DRAIN.Enum()
	}
	return req, nil
}

func (s *Server) removeNode(r *http.Request) (response, error) {
	_, err := s.api.RemoveNode(r.Context(), &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: r.PathValue("id"), Force: isSet(r, "force")})
	return response{}, err
}

func dockerNode(v *controlv1.NodeView, trusted trust) swarm.Node {
	n := v.GetNode()
	d := n.GetDescription()
	out := swarm.Node{
		ID:   idText(n.GetId()),
		Meta: dockerMeta(n.GetMeta()),
		Spec: swarm.NodeSpec{
			Annotations:  swarm.Annotations{Name: n.GetSpec().GetName(), Labels: orEmpty(n.GetSpec().GetLabels())},
			Role:         swarm.NodeRole(enumText(cmp.Or(n.GetSpec().GetRole(), n.GetRole()).String(), "ROLE_")),
			Availability: swarm.NodeAvailability(enumText(cmp.Or(n.GetSpec().GetAvailability(), modelv1.Availability_AVAILABILITY_ACTIVE).String(), "AVAILABILITY_")),
		},
		Description: swarm.NodeDescription{
			Hostname:  d.GetHostname(),
			Platform:  swarm.Platform{Architecture: d.GetArchitecture(), OS: d.GetOs()},
			Resources: resourcesToDocker(d.GetResources()),
			Engine:    swarm.EngineDescription{EngineVersion: d.GetVersion(), Labels: d.GetEngineLabels(), Plugins: nodePlugins()},
			TLSInfo:   trusted.of(n),
		},
		Status: dockerNodeStatus(n),
	}
	if m := v.GetManager(); m != nil && !m.GetWitness() { // Docker knows no witness: it is a worker
		out.ManagerStatus = &swarm.ManagerStatus{
			Leader: m.GetLeader(), Addr: m.GetAddress(),
			Reachability: swarm.Reachability(enumText(cmp.Or(m.GetReachability(), controlv1.ManagerStatus_REACHABILITY_UNKNOWN).String(), "REACHABILITY_")),
		}
	}
	return out
}

func dockerMeta(m *modelv1.Meta) swarm.Meta {
	return swarm.Meta{Version: swarm.Version{Index: m.GetVersion()}, CreatedAt: timeOf(m.GetCreatedAt()), UpdatedAt: timeOf(m.GetUpdatedAt())}
}

// dockerNodeStatus translates the state of a node. Docker has no state for a node that waits for
// approval, so the message says it.
func dockerNodeStatus(n *modelv1.Node) swarm.NodeStatus {
	out := swarm.NodeStatus{State: swarm.NodeStateUnknown, Message: n.GetStatus().GetMessage(), Addr: nodeAddress(n)}
	switch {
	case n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING:
		out.Message = "waits for approval: ctl node accept"
	case n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY:
		out.State = swarm.NodeStateReady
	case n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN:
		out.State = swarm.NodeStateDown
	}
	return out
}

// awaitsApproval reports whether an operator must accept the node or its next certificate.
func awaitsApproval(n *modelv1.Node) bool {
	return n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING ||
		n.GetWait() != nil && n.GetWait().GetVerdict() == modelv1.RenewalWait_VERDICT_UNSPECIFIED
}

// nodeAddress returns the address that the node advertises, or else the one that managers see.
func nodeAddress(n *modelv1.Node) string {
	return cmp.Or(n.GetDescription().GetAddress(), n.GetStatus().GetObservedAddress())
}
