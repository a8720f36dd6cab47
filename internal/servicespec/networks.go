package servicespec

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// CheckNetworks returns one error with all faults of the networks of a service, which refs name.
func CheckNetworks(service string, refs []*controlv1.NetworkRef) error {
	var f faults.List
	ValidateNetworkCount(&f, len(refs))
	for i, r := range refs {
		f.Check(!slices.ContainsFunc(refs[:i], func(o *controlv1.NetworkRef) bool { return o.GetRef() == r.GetRef() }), "network %s: it is listed twice", r.GetRef())
		if !strings.EqualFold(r.GetRef(), clusterspec.HostNetwork) {
			ValidateAliases(&f, r.GetRef(), slices.Compact(slices.Sorted(slices.Values(r.GetAliases()))))
		}
	}
	return f.Err("service " + service)
}

// These are the limits of the networks of a service. Each network of a task needs an address
// and an interface of its container.
const (
	maxServiceNetworks = 16
	maxAliases         = 32
	maxHostName        = 253
)

// ValidateNetworkCount adds a fault if a service cannot have so many networks.
func ValidateNetworkCount(f *faults.List, count int) {
	f.Check(count <= maxServiceNetworks, "%d networks: at most %d", count, maxServiceNetworks)
}

// ValidateAliases validates the aliases of a service in a network.
func ValidateAliases(f *faults.List, network string, aliases []string) {
	f.Check(len(aliases) <= maxAliases, "network %s: %d aliases, at most %d", network, len(aliases), maxAliases)
	for _, a := range aliases {
		f.Check(len(a) <= maxHostName && IsHostName(a), "alias %q: want letters, digits, -, _ and dots", faults.Truncate(a))
	}
}
