package router

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/floating"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
)

// maxHostAddresses limits the result of HostAddresses, because every manager stores it. Of more addresses, it contains the
// lowest ones. The containers of teams on other nodes reach the rest.
const maxHostAddresses = 64

// HostAddresses returns the IP addresses at which other machines can reach this host, in ascending order. It omits floating ones.
func HostAddresses() (texts []string, err error) {
	all, err := netns.List(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list the host's addresses: %w", err)
	}
	var found []netip.Addr
	for _, one := range all {
		if a := addrOf(one.IP); a.IsGlobalUnicast() && !containerip.IPv6Prefix.Contains(a) && !floating.IsFloating(one) {
			found = append(found, a)
		}
	}
	slices.SortFunc(found, netip.Addr.Compare)
	found = slices.Compact(found)
	for _, a := range found[:min(maxHostAddresses, len(found))] {
		texts = append(texts, a.String())
	}
	return texts, nil
}

// localPrefixes returns the value of [plan.Underlay.Local]. It reads the table of local routes, which also has broadcast
// addresses and whole subnets.
func (k *kernel) localPrefixes(s *state.State) ([]netip.Prefix, error) {
	if len(s.Teams) == 0 {
		return nil, nil
	}
	routes, err := netns.List(func() ([]netlink.Route, error) {
		return k.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: unix.RT_TABLE_LOCAL}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return nil, fmt.Errorf("list the host's local routes: %w", err)
	}
	found := []netip.Prefix{plan.HostAddress.Masked()}
	for _, r := range routes {
		if r.Type == unix.RTN_UNICAST { // for example those of routeToRouter
			continue
		}
		p := prefixOf(r.Dst)
		// The router forwards no packet to the other IPv6 addresses, and they change with the links.
		if a := p.Addr(); a.Is4() || a.IsGlobalUnicast() && !containerip.IPv6Prefix.Contains(a) {
			found = append(found, p)
		}
	}
	return withoutOverlaps(found), nil
}

// withoutOverlaps sorts prefixes and returns those that no other one contains.
func withoutOverlaps(all []netip.Prefix) (out []netip.Prefix) {
	slices.SortFunc(all, func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})
	for _, p := range all {
		if len(out) == 0 || !out[len(out)-1].Overlaps(p) {
			out = append(out, p)
		}
	}
	return out
}

// disconnectUnknown deletes the links of containers whose task has left the state. An update deletes them only after
// their elements, so the container of a team would reach the hosts for a moment.
func (r *Router) disconnectUnknown(t Target, last *plan.Basis) error {
	if !r.hadTeams {
		return nil
	}
	for _, x := range newlyUnknown(t, last) {
		if err := r.Disconnect(x); err != nil {
			return fmt.Errorf("disconnect task %s: %w", x, err)
		}
	}
	return nil
}

// newlyUnknown returns the attached tasks that are not in the state, without those that the last update has disconnected.
// last is nil if that update has failed. A container can take minutes to end, and each look at its link opens the router.
func newlyUnknown(t Target, last *plan.Basis) (tasks []id.ID) {
	hasDisconnected := last != nil && last.HadTeams
	for x := range t.Attached {
		done := hasDisconnected && last.Attached[x] && !last.State.Tasks.Has(x)
		if !done && !t.State.Tasks.Has(x) {
			tasks = append(tasks, x)
		}
	}
	return tasks
}
