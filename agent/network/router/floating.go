package router

import (
	"context"
	"net/netip"
	"strings"

	"github.com/skep-project/skep/agent/network/check"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
)

// observeAliases records if the host needs a route to the aliases of floating addresses and lacks it. The kernel deletes the routes
// of a link that is off, which is a fault of its own.
func (k *kernel) observeAliases(have *check.Observation, s *state.State, aliases netip.Prefix) error {
	if _, isOn := have.Links[plan.HostLink]; !isOn || len(s.Floating) == 0 {
		return nil
	}
	routed, err := k.routedToRouter()
	if err == nil && !routed[aliases] {
		have.Unrouted = append(have.Unrouted, aliases)
	}
	return err
}

// ServedAddresses returns the floating addresses in the host's tables. A table that cannot be read has none.
func (r *Router) ServedAddresses(ctx context.Context) (served []netip.Addr) {
	host, err := openKernel(r.cfg.HostNamespace)
	if err != nil {
		return nil
	}
	defer host.close()
	for _, family := range []string{"ip", "ip6"} {
		_ = host.Do(func() error { // the kernel can lack IPv6
			tables, err := nftables.ReadTables(ctx, family)
			for word := range strings.FieldsSeq(tables[family]["set floating"]) {
				if a, err := netip.ParseAddr(strings.TrimSuffix(word, ",")); err == nil {
					served = append(served, a)
				}
			}
			return err
		})
	}
	return served
}
