package dockerapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// All networks of the swarm have this driver and scope.
const (
	networkDriver = "overlay"
	networkScope  = "swarm"
)

// predefined returns a network that clients can use before the managers have an object for it. Its id is
// its name, which the managers accept as a reference.
func predefined(name string) (network.Network, bool) {
	driver := map[string]string{hostNetwork: "host", clusterspec.IsolatedNetwork: networkDriver}[name]
	return network.Network{
		Name: name, ID: name, Driver: driver, Scope: networkScope, EnableIPv4: true, IPAM: network.IPAM{Driver: "default", Config: []network.IPAMConfig{}},
		Options: map[string]string{}, Labels: map[string]string{},
	}, driver != ""
}

func (s *Server) listNetworks(r *http.Request) (response, error) {
	f, err := readFilters(r, "id", "name", "label", "driver", "scope", "type")
	if err != nil {
		return response{}, err
	}
	names, err := f.names()
	if err != nil {
		return response{}, err
	}
	all, err := s.source().networks(r.Context())
	if err != nil {
		return response{}, err
	}
	host, _ := predefined(hostNetwork)
	found := []network.Network{host}
	for _, n := range all {
		if !n.GetRemoving() { // such a network has no name
			found = append(found, dockerNetwork(n))
		}
	}
	out := []network.Summary{}
	for _, n := range found {
		if names.Match(n.Name) && f.matchNetwork(n) {
			out = append(out, network.Summary{Network: n})
		}
	}
	return response{body: out}, nil
}

func (f filters) matchNetwork(n network.Network) bool {
	kind := "custom"
	if n.Name == hostNetwork {
		kind = "builtin"
	}
	return f.hasPrefix("id", n.ID) && f.hasLabels("label", n.Labels) && f.has("driver", n.Driver) && f.has("scope", n.Scope) && f.has("type", kind)
}

func (s *Server) getNetwork(r *http.Request) (response, error) {
	ref := r.PathValue("id")
	if ref == hostNetwork {
		n, _ := predefined(ref)
		return response{body: network.Inspect{Network: n, Containers: map[string]network.EndpointResource{}}}, nil
	}
	src := s.source()
	n, err := src.network(r.Context(), ref)
	if isolated, ok := predefined(ref); ok && errdefs.IsNotFound(err) {
		return response{body: network.Inspect{Network: isolated, Containers: map[string]network.EndpointResource{}}}, nil
	}
	if err != nil {
		return response{}, err
	}
	if n.GetRemoving() {
		return response{}, notFound("network", ref)
	}
	out := network.Inspect{Network: dockerNetwork(n)}
	if out.Containers, err = containersIn(r.Context(), src, n); err == nil && isSet(r, "verbose") {
		out.Services, err = s.servicesIn(r.Context(), n)
	}
	return response{body: out}, err
}

// containersIn returns the containers with an address in a network by id: those of the nodes whose containers the server
// lists.
func containersIn(ctx context.Context, src source, n *modelv1.Network) (map[string]network.EndpointResource, error) {
	tasks, err := src.tasksIn(ctx, n)
	out := map[string]network.EndpointResource{}
	for _, v := range tasks {
		for _, a := range v.GetTask().GetAttachments() {
			if !slices.Equal(a.GetNetwork(), n.GetId()) || !hasContainer(v.GetTask()) || len(a.GetAddress()) == 0 {
				continue
			}
			id, address := idText(v.GetTask().GetId()), addressIn(a, []*controlv1.NetworkSummary{{Subnets: n.GetSubnets()}})
			e := network.EndpointResource{Name: containerName(v), EndpointID: id, IPv4Address: address}
			if n.GetSpec().GetIpv6() && address.IsValid() {
				e.IPv6Address = containerip.ToIPv6Prefix(address)
			}
			out[id] = e
		}
	}
	return out, err
}

// servicesIn returns the services with an address in a network by name, and their tasks on all nodes. Docker shows published
// ports in its network ingress, which Skep does not have, so each network has those of its services.
func (s *Server) servicesIn(ctx context.Context, n *modelv1.Network) (map[string]network.ServiceInfo, error) {
	in := &controlv1.Filter{Networks: []string{idText(n.GetId())}}
	services, err := s.services(ctx, in)
	if err != nil {
		return nil, err
	}
	tasks, err := s.tasks(ctx, in)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(tasks, func(a, b *controlv1.TaskView) int { return cmp.Compare(a.GetTask().GetSlot(), b.GetTask().GetSlot()) })
	byService := map[string][]network.Task{}
	for _, v := range tasks {
		if id := idText(v.GetTask().GetService()); hasContainer(v.GetTask()) {
			byService[id] = append(byService[id], network.Task{
				Name: containerName(v), EndpointID: idText(v.GetTask().GetId()), EndpointIP: addressOf(v.GetTask().GetAttachments(), n),
				Info: map[string]string{"Host IP": v.GetNodeAddress()},
			})
		}
	}
	out := map[string]network.ServiceInfo{}
	for _, v := range services {
		svc := v.GetService()
		info := network.ServiceInfo{VIP: addressOf(svc.GetVirtualAddresses(), n), Ports: []string{}, Tasks: byService[idText(svc.GetId())]}
		if svc.GetRemoving() || !info.VIP.IsValid() && len(info.Tasks) == 0 { // without a name, or only a rollback would connect it
			continue
		}
		for _, p := range svc.GetSpec().GetPorts() {
			info.Ports = append(info.Ports, fmt.Sprintf("Target: %d, Publish: %d", p.GetTarget(), p.GetPublished()))
		}
		info.Tasks = append([]network.Task{}, info.Tasks...) // clients expect a list
		out[svc.GetSpec().GetName()] = info
	}
	return out, nil
}

// addressOf returns the address in a network, or the zero value.
func addressOf(all []*modelv1.Attachment, n *modelv1.Network) netip.Addr {
	for _, a := range all {
		if slices.Equal(a.GetNetwork(), n.GetId()) {
			address, _ := netip.AddrFromSlice(a.GetAddress())
			return address
		}
	}
	return netip.Addr{}
}

func (s *Server) createNetwork(r *http.Request) (response, error) {
	var in network.CreateRequest
	if _, err := readBody(r, &in); err != nil {
		return response{}, err
	}
	if !valueOr(in.EnableIPv4, true) {
		return response{}, rpc.Refuse(rpc.Errorf(errdefs.ErrNotImplemented, "network create: EnableIPv4: a network needs IPv4 addresses, from which the IPv6 ones follow"), "omit --ipv4=false")
	}
	spec := networkFromDocker(in)
	if err := checkServed("network create", in, networkRequest(spec)); err != nil {
		return response{}, err
	}
	resp, err := s.api.CreateNetwork(r.Context(), &controlv1.CreateNetworkRequest{RequestId: requestID(), Spec: spec})
	if errdefs.IsAlreadyExists(err) && phrase.IsNetworkExists(err.Error()) { // and not one of its subnets
		err = rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "network with name %s already exists", spec.GetName()), rpc.HintOf(err))
	}
	if err != nil {
		return response{}, err
	}
	return response{status: http.StatusCreated, body: network.CreateResponse{ID: idText(resp.GetId()), Warning: strings.Join(resp.GetWarnings(), "; ")}}, nil
}

func (s *Server) removeNetwork(r *http.Request) (response, error) {
	_, err := s.api.RemoveNetwork(r.Context(), &controlv1.RemoveNetworkRequest{RequestId: requestID(), Ref: r.PathValue("id")})
	return response{status: http.StatusNoContent}, err
}

func networkFromDocker(in network.CreateRequest) *modelv1.NetworkSpec {
	spec := &modelv1.NetworkSpec{
		Name: in.Name, Labels: in.Labels, Internal: in.Internal, Attachable: in.Attachable, Options: in.Options, Ipv6: valueOr(in.EnableIPv6, false),
	}
	if in.IPAM != nil {
		for _, c := range in.IPAM.Config {
			spec.Subnets = append(spec.Subnets, c.Subnet.String())
		}
	}
	return spec
}

// networkRequest is the inverse of networkFromDocker.
func networkRequest(spec *modelv1.NetworkSpec) network.CreateRequest {
	ipam := ipamOf(spec.GetSubnets())
	return network.CreateRequest{
		Name: spec.GetName(), Labels: spec.GetLabels(), Internal: spec.GetInternal(), Attachable: spec.GetAttachable(), Options: spec.GetOptions(),
		Driver: networkDriver, Scope: networkScope, EnableIPv4: new(true), EnableIPv6: new(spec.GetIpv6()), IPAM: &ipam,
	}
}

func ipamOf(subnets []string) network.IPAM {
	out := network.IPAM{Driver: "default", Config: []network.IPAMConfig{}}
	for _, text := range subnets {
		if p, err := netip.ParsePrefix(text); err == nil { // checkServed or the managers have refused others
			out.Config = append(out.Config, network.IPAMConfig{Subnet: p})
		}
	}
	return out
}

func dockerNetwork(n *modelv1.Network) network.Network {
	spec := n.GetSpec()
	return network.Network{
		Name: spec.GetName(), ID: idText(n.GetId()), Created: timeOf(n.GetMeta().GetCreatedAt()), Scope: networkScope, Driver: networkDriver,
		EnableIPv4: true, EnableIPv6: spec.GetIpv6(), IPAM: ipamOf(n.GetSubnets()), Internal: spec.GetInternal(), Attachable: spec.GetAttachable(),
		Options: orEmpty(spec.GetOptions()), Labels: orEmpty(spec.GetLabels()),
	}
}
