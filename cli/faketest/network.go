package faketest

import (
	"context"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// AddNetworks adds the networks front, which the service ping uses, and back.
func (s *Swarm) AddNetworks() *Swarm {
	s.addNetwork(&modelv1.NetworkSpec{Name: "front", Labels: map[string]string{"tier": "web"}}, "10.0.1.0/24")
	s.addNetwork(&modelv1.NetworkSpec{Name: "back", Internal: true, Subnets: []string{"172.16.0.0/16"}}, "172.16.0.0/16")
	for _, v := range s.Services {
		front := s.Networks[0]
		v.Template.Networks = []*modelv1.NetworkMembership{{Network: front.GetId(), Aliases: []string{"pinger"}}}
		v.Networks = []*controlv1.NetworkSummary{{Id: front.GetId(), Name: "front", Subnets: front.GetSubnets()}}
		v.Service.VirtualAddresses = []*modelv1.Attachment{{Network: front.GetId(), Address: []byte{10, 0, 1, 2}}}
	}
	for i, t := range s.Tasks {
		if t.Task.Desired == taskstate.Running {
			t.Task.Attachments = []*modelv1.Attachment{{Network: s.Networks[0].GetId(), Address: []byte{10, 0, 1, byte(3 + i)}}}
		}
	}
	return s
}

func (s *Swarm) addNetwork(spec *modelv1.NetworkSpec, subnets ...string) *modelv1.Network {
	n := &modelv1.Network{Meta: &modelv1.Meta{CreatedAt: Epoch.UnixNano()}, Id: ID("network " + spec.GetName()), Spec: spec, Subnets: subnets}
	s.Networks = append(s.Networks, n)
	return n
}

func (s *Swarm) network(ref string) (*modelv1.Network, error) {
	return find("network", s.Networks, ref, func(n *modelv1.Network) []string { return []string{formatter.ID(n.GetId()), n.GetSpec().GetName()} })
}

// CreateNetwork implements the Control service.
func (s *Swarm) CreateNetwork(_ context.Context, q *controlv1.CreateNetworkRequest) (*controlv1.CreateNetworkResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("CreateNetwork"); err != nil {
		return nil, err
	}
	subnets := q.GetSpec().GetSubnets()
	if len(subnets) == 0 {
		subnets = []string{"10.0.9.0/24"}
	}
	return &controlv1.CreateNetworkResponse{Id: s.addNetwork(q.GetSpec(), subnets...).GetId()}, nil
}

// ListNetworks implements the Control service. It filters by name and label.
func (s *Swarm) ListNetworks(_ context.Context, q *controlv1.ListNetworksRequest) (*controlv1.ListNetworksResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	matching := slices.DeleteFunc(slices.Clone(s.Networks), func(n *modelv1.Network) bool {
		return !passes(q.GetFilter(), n.GetSpec().GetName(), n.GetSpec().GetLabels())
	})
	networks, next := onePage(q.GetPage(), matching)
	return &controlv1.ListNetworksResponse{Networks: networks, NextPage: next}, s.recordCall("ListNetworks")
}

// GetNetwork implements the Control service.
func (s *Swarm) GetNetwork(_ context.Context, q *controlv1.GetNetworkRequest) (*controlv1.GetNetworkResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("GetNetwork"); err != nil {
		return nil, err
	}
	n, err := s.network(q.GetRef())
	return &controlv1.GetNetworkResponse{Network: proto.CloneOf(n)}, err
}

// RemoveNetwork implements the Control service.
func (s *Swarm) RemoveNetwork(_ context.Context, q *controlv1.RemoveNetworkRequest) (*controlv1.RemoveNetworkResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("RemoveNetwork"); err != nil {
		return nil, err
	}
	n, err := s.network(q.GetRef())
	if err != nil {
		return nil, err
	}
	for _, v := range s.Services {
		if !v.GetService().GetRemoving() && usesNetwork(v, []string{formatter.ID(n.GetId())}) {
			return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "network %s is in use by service %s", n.GetSpec().GetName(), v.GetService().GetSpec().GetName()),
				"disconnect the service with: ctl service update --network-rm "+n.GetSpec().GetName()+" "+v.GetService().GetSpec().GetName())
		}
	}
	s.Networks = slices.DeleteFunc(s.Networks, func(o *modelv1.Network) bool { return o == n })
	return &controlv1.RemoveNetworkResponse{Id: n.GetId()}, nil
}

// connect resolves the networks of a request. All services are connected to networks without
// virtual addresses.
func (s *Swarm) connect(t *modelv1.TaskTemplate, remove []string, add []*controlv1.NetworkRef) error {
	for _, ref := range remove {
		n, err := s.network(ref)
		if err != nil {
			return err
		}
		t.Networks = slices.DeleteFunc(t.Networks, func(m *modelv1.NetworkMembership) bool { return slices.Equal(m.GetNetwork(), n.GetId()) })
	}
	for _, ref := range add {
		if strings.EqualFold(ref.GetRef(), "host") {
			continue
		}
		n, err := s.network(ref.GetRef())
		if err != nil {
			return err
		}
		t.Networks = append(t.Networks, &modelv1.NetworkMembership{Network: n.GetId(), Aliases: ref.GetAliases()})
	}
	return nil
}

// choosePorts gives each published port without a number the next one from 30000 on.
func (s *Swarm) choosePorts(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) {
	for _, p := range slices.Concat(spec.GetPorts(), tpl.GetHostPorts()) {
		if p.GetPublished() == 0 {
			p.Published = 30000 + s.chosenPorts
			s.chosenPorts++
		}
	}
}

// usesNetwork reports whether ids is empty or a service is connected to a network with one of
// the ids.
func usesNetwork(v *controlv1.ServiceView, ids []string) bool {
	return len(ids) == 0 || slices.ContainsFunc(v.GetTemplate().GetNetworks(), func(m *modelv1.NetworkMembership) bool {
		return slices.Contains(ids, formatter.ID(m.GetNetwork()))
	})
}

// hasAddressIn reports whether ids is empty or a task has an address in a network with one of
// the ids.
func hasAddressIn(t *controlv1.TaskView, ids []string) bool {
	return len(ids) == 0 || slices.ContainsFunc(t.GetTask().GetAttachments(), func(a *modelv1.Attachment) bool {
		return slices.Contains(ids, formatter.ID(a.GetNetwork()))
	})
}
