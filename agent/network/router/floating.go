package router

import (
	"context"
	"net/netip"
	"strings"

	"github.com/skep-project/skep/agent/network/nftables"
)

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
