// Package networkspec has the rules for networks that need no state: their names, options and subnets, the network settings of
// a swarm, and the order in which address pools give out subnets.
//
// Package manager/control finds and claims the free ones.
package networkspec

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Check returns one error with all faults of a new network. It accepts Docker's option
// "encrypted", because the managers accept it while the swarm encrypts all networks.
func Check(spec *modelv1.NetworkSpec) error {
	options := maps.Clone(spec.GetOptions())
	delete(options, clusterspec.EncryptedOption)
	_, _, err := Complete(&modelv1.NetworkSpec{Name: spec.GetName(), Labels: spec.GetLabels(), Subnets: spec.GetSubnets(), Options: options})
	return err
}

// maxSubnets is the maximum number of subnets that an operator can choose for a network.
// Each can need 256 claims.
const maxSubnets = 8

// reservedNetworks are the names that no network can get. Docker and later versions have
// networks with these names.
var reservedNetworks = []string{clusterspec.HostNetwork, "none", "bridge", "ingress", clusterspec.IsolatedNetwork}

// IsReserved reports whether a network name, in upper or lower case, is reserved.
func IsReserved(name string) bool {
	return slices.Contains(reservedNetworks, strings.ToLower(name))
}

// Complete returns a copy of spec with normalised subnets, or one error with all faults.
func Complete(spec *modelv1.NetworkSpec) (*modelv1.NetworkSpec, []netip.Prefix, error) {
	if spec = proto.CloneOf(spec); spec == nil {
		spec = &modelv1.NetworkSpec{}
	}
	var f faults.List
	f.Name("name", spec.GetName())
	f.Check(!IsReserved(spec.GetName()), "the name is reserved")
	f.Labels("label", spec.GetLabels())
	for _, key := range slices.Sorted(maps.Keys(spec.GetOptions())) {
		validateNetworkOption(&f, spec, key)
	}
	f.Check(len(spec.GetSubnets()) <= maxSubnets, "%d subnets: at most %d", len(spec.GetSubnets()), maxSubnets)
	var subnets []netip.Prefix
	for i, text := range spec.GetSubnets() {
		p, err := ParseSubnet(text)
		f.AddError(fmt.Sprintf("subnet %q", text), err)
		if err == nil {
			subnets, spec.Subnets[i] = append(subnets, p), p.String()
		}
	}
	a, b, found := overlapping(subnets)
	f.Check(!found, "subnets %s and %s overlap", a, b)
	return spec, subnets, f.Err(strings.TrimSpace("network " + spec.GetName()))
}

const dockerMTUOption, shortMTUOption = "com.docker.network.driver.mtu", "mtu"

// IsMTUOption reports whether an option of a network sets the size of packets in Docker.
func IsMTUOption(key string) bool { return key == dockerMTUOption || key == shortMTUOption }

// HasOption reports whether networks have an option with the key.
func HasOption(key string) bool {
	return key == clusterspec.MetadataOption || key == clusterspec.TeamsOption || key == clusterspec.EncryptedOption
}

// validateNetworkOption checks an option of a network and normalises its value.
func validateNetworkOption(f *faults.List, spec *modelv1.NetworkSpec, key string) {
	value := spec.GetOptions()[key]
	switch text := faults.Truncate(key + "=" + value); key {
	case clusterspec.MetadataOption:
		spec.Options[key] = strings.ToLower(strings.TrimSpace(value))
		f.Check(clusterspec.AllowsMetadata(spec), "option %q: want metadata=allow", text)
		f.Check(!spec.GetInternal(), "option %q: the containers of an internal network reach no address outside of it", text)
	case clusterspec.TeamsOption:
		spec.Options[key] = strings.ToLower(strings.TrimSpace(value))
		f.Check(clusterspec.ConnectsTeams(spec), "option %q: want teams=connect", text)
	case clusterspec.EncryptedOption:
		f.Check(false, "option encrypted: encryption is a setting of the swarm, not of a network: ctl swarm update --data-path-encryption")
	case dockerMTUOption, shortMTUOption:
		f.Check(false, "option %q: the size of packets is a setting of the swarm, not of a network; leave the option out, and if the hosts need it, run: ctl swarm update --data-path-mtu", text)
	default:
		f.Check(false, "option %q: not supported by this version", text)
	}
}
