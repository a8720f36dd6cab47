package stackspec

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/networkspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// serviceNetworks returns the networks of a service by name. In each it has its short name as an alias.
func (t *translator) serviceNetworks(at Path, key string, s types.ServiceConfig) (out []*controlv1.NetworkRef) {
	switch s.NetworkMode {
	case "", "default", "bridge":
	case clusterspec.HostNetwork:
		if len(s.Networks) > 0 {
			t.fault(at.With("network_mode"), "a service in the network of its hosts has no other networks")
		}
		return []*controlv1.NetworkRef{{Ref: clusterspec.HostNetwork}}
	default:
		t.unsupported(at.With("network_mode"), "%q: want host, or the networks of the service under networks", s.NetworkMode)
	}
	used := s.Networks
	if len(used) == 0 && isNodePlugin(s) {
		return []*controlv1.NetworkRef{{Ref: clusterspec.HostNetwork}}
	}
	if len(used) == 0 {
		used = map[string]*types.ServiceNetworkConfig{defaultNetwork: nil}
	}
	for network, settings := range used {
		declared, ok := t.project.Networks[network]
		if !ok && network != defaultNetwork {
			t.fault(at.With("networks", network), "network %s is not declared under networks", network)
			continue
		}
		t.networks[network] = true
		ref := &controlv1.NetworkRef{Ref: t.networkName(declared, network)}
		if settings != nil {
			t.checkKeys(at.With("networks", network), settings, "aliases priority", nil)
			ref.Aliases = slices.Clone(settings.Aliases)
		}
		switch {
		case ref.GetRef() != clusterspec.HostNetwork && !t.isBridge(declared, network):
			ref.Aliases = append(slices.DeleteFunc(ref.Aliases, func(a string) bool { return a == key }), key)
		case ref.GetRef() == clusterspec.HostNetwork && len(used) > 1:
			t.fault(at.With("networks", network), "a service in the network of its hosts has no other networks")
		}
		out = append(out, ref)
	}
	slices.SortFunc(out, func(a, b *controlv1.NetworkRef) int { return cmp.Compare(a.GetRef(), b.GetRef()) })
	return out
}

// isNodePlugin reports whether a service runs the node plugin of a CSI driver, which needs the network of its host.
func isNodePlugin(s types.ServiceConfig) bool {
	own, _ := s.Extensions[ownKey].(map[string]any)
	return own["csi-node"] != nil
}

// networkName returns the name of a network in the swarm.
func (t *translator) networkName(n types.NetworkConfig, key string) string {
	if t.isBridge(n, key) {
		return clusterspec.IsolatedNetwork
	}
	return t.name(n.Name, key, bool(n.External))
}

// isBridge reports whether a network is the one that Docker has on every host, for containers that need no others. Here that
// is the isolated network. Services have no names there, also in Docker's requests.
func (t *translator) isBridge(n types.NetworkConfig, key string) bool {
	return bool(n.External) && t.name(n.Name, key, true) == "bridge"
}

// stackNetworks translates the networks that services use. Docker creates no others.
func (t *translator) stackNetworks() {
	for _, key := range slices.Sorted(maps.Keys(t.project.Networks)) {
		t.checkNetwork(Path{"networks", key}, t.project.Networks[key])
	}
	for _, key := range slices.Sorted(maps.Keys(t.networks)) {
		n := t.project.Networks[key]
		out := Network{Path: Path{"networks", key}, External: bool(n.External), Spec: &modelv1.NetworkSpec{Name: t.networkName(n, key), Internal: n.Internal}}
		if !out.External {
			out.Spec.Labels, out.Spec.Options = t.labels(n.Labels), t.networkOptions(out.Path.With("driver_opts"), n.DriverOpts)
			out.Spec.Attachable, out.Spec.Ipv6 = n.Attachable, valueOr(n.EnableIPv6, false)
			for _, pool := range n.Ipam.Config {
				if pool != nil && pool.Subnet != "" && !isIPv6(pool.Subnet) {
					out.Spec.Subnets = append(out.Spec.Subnets, pool.Subnet)
				}
			}
		}
		t.out.Networks = append(t.out.Networks, out)
	}
}

// networkOptions returns the options that networks have here, and reports the others. The managers check the values.
func (t *translator) networkOptions(at Path, options map[string]string) map[string]string {
	out := maps.Clone(options)
	for _, key := range slices.Sorted(maps.Keys(options)) {
		switch {
		case networkspec.HasOption(key):
			continue
		case networkspec.IsMTUOption(key):
			t.warn(at.With(key), "ignored: the size of packets follows from the links of the hosts; to set it for all networks: ctl swarm update --data-path-mtu BYTES")
		default:
			t.unsupported(at.With(key), "networks have no such option")
		}
		delete(out, key)
	}
	return out
}

// checkNetwork checks the declaration of a network.
func (t *translator) checkNetwork(at Path, n types.NetworkConfig) {
	t.checkKeys(at, n, "name driver driver_opts ipam external internal attachable labels enable_ipv4 enable_ipv6", nil)
	if !bool(n.External) && n.Driver != "" && !strings.EqualFold(n.Driver, "overlay") {
		t.unsupported(at.With("driver"), "%q: want overlay, the only driver", n.Driver)
	}
	if !valueOr(n.EnableIPv4, true) {
		t.unsupported(at.With("enable_ipv4"), "a network needs IPv4 addresses, from which the IPv6 ones follow")
	}
	if n.Ipam.Driver != "" && n.Ipam.Driver != "default" {
		t.unsupported(at.With("ipam", "driver"), "%q: the managers assign the addresses", n.Ipam.Driver)
	}
	for i, pool := range n.Ipam.Config {
		at := at.With("ipam", "config", strconv.Itoa(i))
		t.checkKeys(at, pool, "subnet", nil)
		if pool != nil && isIPv6(pool.Subnet) {
			t.unsupported(at.With("subnet"), "%q: want IPv4 addresses; with enable_ipv6, the IPv6 ones follow from them", pool.Subnet)
		}
	}
}

// isIPv6 reports whether a subnet has IPv6 addresses. The managers check the others.
func isIPv6(subnet string) bool {
	p, err := netip.ParsePrefix(strings.TrimSpace(subnet))
	return err == nil && p.Addr().Is6()
}
