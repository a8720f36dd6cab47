package service

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// readNetworks reads the changes of an update to the networks of a service.
func readNetworks(c *cli.Context, req *controlv1.UpdateServiceRequest) (err error) {
	for _, name := range c.StringSlice("network-rm") {
		req.NetworksRm = append(req.NetworksRm, strings.TrimSpace(name))
	}
	req.NetworksAdd, err = spec.Networks(c, "network-add")
	return err
}

// changesNetworks reports whether req changes the networks of the service, and so its tasks.
func changesNetworks(v *controlv1.ServiceView, req *controlv1.UpdateServiceRequest) bool {
	added := slices.ContainsFunc(req.GetNetworksAdd(), func(n *controlv1.NetworkRef) bool { return !strings.EqualFold(n.GetRef(), clusterspec.HostNetwork) })
	return added || slices.ContainsFunc(v.GetNetworks(), func(n *controlv1.NetworkSummary) bool {
		return slices.ContainsFunc(req.GetNetworksRm(), func(ref string) bool {
			return ref == n.GetName() || ref != "" && strings.HasPrefix(formatter.ID(n.GetId()), ref)
		})
	})
}

type networkAttachment struct {
	Target  string
	Aliases []string `json:",omitempty"`
}

type endpointSpec struct {
	Mode  string
	Ports []portConfig `json:",omitempty"`
}

// endpoint contains the published ports and the virtual addresses of a service.
type endpoint struct {
	Spec       endpointSpec
	Ports      []portConfig `json:",omitempty"`
	VirtualIPs []virtualIP  `json:",omitempty"`
}

type virtualIP struct {
	NetworkID string
	Addr      string
}

func newNetworks(t *modelv1.TaskTemplate) (out []networkAttachment) {
	for _, m := range t.GetNetworks() {
		out = append(out, networkAttachment{Target: formatter.ID(m.GetNetwork()), Aliases: m.GetAliases()})
	}
	return out
}

func endpointMode(s *modelv1.ServiceSpec) string {
	return enumText(s.GetEndpointMode().String(), "ENDPOINT_MODE_", "vip")
}

func newEndpointSpec(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) endpointSpec {
	return endpointSpec{Mode: endpointMode(s), Ports: newPorts(s, t)}
}

func newEndpoint(v *controlv1.ServiceView) endpoint {
	out := endpoint{Spec: newEndpointSpec(v.GetService().GetSpec(), v.GetTemplate())}
	out.Ports = out.Spec.Ports
	for _, a := range v.GetService().GetVirtualAddresses() {
		var subnets []string
		for _, n := range v.GetNetworks() {
			if slices.Equal(n.GetId(), a.GetNetwork()) {
				subnets = n.GetSubnets()
			}
		}
		out.VirtualIPs = append(out.VirtualIPs, virtualIP{NetworkID: formatter.ID(a.GetNetwork()), Addr: formatter.AddressIn(formatter.Address(a.GetAddress()), subnets)})
	}
	return out
}

// networkNames returns the names of the networks in the template of v, and of the other
// networks their ids.
func networkNames(v *controlv1.ServiceView) (out []string) {
	for _, m := range v.GetTemplate().GetNetworks() {
		name := formatter.ID(m.GetNetwork())
		for _, n := range v.GetNetworks() {
			if slices.Equal(n.GetId(), m.GetNetwork()) {
				name = n.GetName()
			}
		}
		out = append(out, name)
	}
	return out
}
