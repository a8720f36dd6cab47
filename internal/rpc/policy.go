package rpc

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// method is a method's description from the .proto file.
type method struct {
	name   string // full gRPC name
	policy *rpcv1.Policy
	output protoreflect.FullName
	stream bool // the request or the response is a stream
}

func (m *method) allows(who rpcv1.Who) bool { return slices.Contains(m.policy.GetWho(), who) }

// policies returns the policy of every method of a service. It fails if a method has no
// policy or a contradictory one.
func policies(desc *grpc.ServiceDesc) (map[string]*method, error) {
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(desc.ServiceName))
	if err != nil {
		return nil, fmt.Errorf("service %s: its description: %w", desc.ServiceName, err)
	}
	service, ok := found.(protoreflect.ServiceDescriptor)
	if !ok {
		return nil, fmt.Errorf("service %s: the name is not a service's", desc.ServiceName)
	}
	out := map[string]*method{}
	var errs []error
	for i := range service.Methods().Len() {
		md := service.Methods().Get(i)
		m := &method{
			name:   "/" + desc.ServiceName + "/" + string(md.Name()),
			output: md.Output().FullName(),
			stream: md.IsStreamingClient() || md.IsStreamingServer(),
		}
		m.policy, _ = proto.GetExtension(md.Options(), rpcv1.E_Policy).(*rpcv1.Policy)
		errs = append(errs, m.check())
		out[m.name] = m
	}
	for _, name := range methodNames(desc) {
		if out[name] == nil {
			errs = append(errs, fmt.Errorf("method %s: the .proto does not describe it", name))
		}
	}
	return out, errors.Join(errs...)
}

func (m *method) check() error {
	p := m.policy
	switch {
	case p == nil || len(p.GetWho()) == 0:
		return fmt.Errorf("method %s: it has no policy", m.name)
	case slices.Contains(p.GetWho(), rpcv1.Who_WHO_UNSPECIFIED):
		return fmt.Errorf("method %s: its policy names an unspecified caller", m.name)
	case m.allows(rpcv1.Who_WHO_USER) && p.GetNeeds() == rpcv1.Need_NEED_UNSPECIFIED:
		return fmt.Errorf("method %s: its policy allows users and has no needs", m.name)
	case !m.allows(rpcv1.Who_WHO_USER) && p.GetNeeds() != rpcv1.Need_NEED_UNSPECIFIED:
		return fmt.Errorf("method %s: its policy has needs and does not allow users", m.name)
	case m.allows(rpcv1.Who_WHO_USER) != (p.GetDeed() != ""):
		return fmt.Errorf("method %s: its policy must have a deed if it allows users, and only then", m.name)
	case p.GetTeams() && (p.GetLocal() || !Grants(modelv1.UserRole_USER_ROLE_OPERATOR, p.GetNeeds())):
		return fmt.Errorf("method %s: it is open to teams, and not to a remote operator", m.name)
	case m.stream && p.GetLeader():
		return fmt.Errorf("method %s: a stream cannot be forwarded to the leader", m.name)
	case p.GetLocal() && (p.GetLeader() || p.GetRead()):
		return fmt.Errorf("method %s: a local method cannot be a read or need the leader", m.name)
	}
	return nil
}

func methodNames(desc *grpc.ServiceDesc) []string {
	var out []string
	for _, m := range desc.Methods {
		out = append(out, "/"+desc.ServiceName+"/"+m.MethodName)
	}
	for _, s := range desc.Streams {
		out = append(out, "/"+desc.ServiceName+"/"+s.StreamName)
	}
	return out
}
