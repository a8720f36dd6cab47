package control

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/skep-project/skep/internal/networkspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The functions in this file check objects for clients that report the faults of several objects
// before they create the first one. The managers check each request again. Only they can check
// references to other objects.

// CheckNewNetwork returns an error if a swarm with these networks would refuse another one, which networkspec.Check has accepted.
// Otherwise it returns the network with the subnets that its spec names.
func CheckNewNetwork(cluster *modelv1.ClusterSpec, fips bool, networks []*modelv1.Network, spec *modelv1.NetworkSpec) (*modelv1.Network, error) {
	spec, subnets, err := networkspec.Complete(withoutEncrypted(cluster, spec))
	if err != nil {
		return nil, err
	}
	if err := checkApproved(cluster, fips, spec.GetName()); err != nil {
		return nil, err
	}
	if len(networks) >= maxNetworks {
		return nil, fmt.Errorf("network %s: %w", spec.GetName(), refuseMoreNetworks())
	}
	for _, p := range subnets {
		for _, other := range networks {
			if block, shared := sharedBlock(p, other); shared {
				return nil, refuseOverlap(spec.GetName(), p, block, other)
			}
		}
	}
	return &modelv1.Network{Spec: spec, Subnets: spec.GetSubnets()}, nil
}

// sharedBlock returns a block that both a subnet and a network need.
func sharedBlock(subnet netip.Prefix, n *modelv1.Network) (block netip.Prefix, shared bool) {
	for b := range networkspec.Blocks(subnet) {
		if slices.ContainsFunc(n.GetSubnets(), func(text string) bool { return prefixOf(text).Overlaps(b) }) {
			return b, true
		}
	}
	return block, false
}
