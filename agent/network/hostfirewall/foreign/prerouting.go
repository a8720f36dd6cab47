package foreign

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// readPrerouting returns the filter chains of other programs that may refuse a packet before the host routes it. It omits those of
// firewalld, which has such rules on every host, and does not read legacy iptables.
func (e Exception) readPrerouting() ([]Chain, error) {
	ip, errIP := e.readPreroutingOf("ip", unix.NFPROTO_IPV4)
	ip6, errIP6 := e.readPreroutingOf("ip6", unix.NFPROTO_IPV6)
	inet, errInet := e.readPreroutingOf("inet", unix.NFPROTO_INET)
	if err := errors.Join(errIP, errIP6, errInet); err != nil {
		return nil, fmt.Errorf("read the prerouting rules of other firewalls: %w", err)
	}
	return slices.Concat(ip, ip6, inet), nil
}

func (e Exception) readPreroutingOf(family string, number uint8) (refusing []Chain, err error) {
	tables, err := e.readFamily(family, number, func(c *foreignChain) bool { return c.filtersPrerouting && !isFirewalldTable(c.Table) })
	for _, t := range tables {
		for _, c := range t.chains {
			if c.filtersPrerouting && (c.policyDrop || t.mayRefuse(c.rules...)) {
				refusing = append(refusing, c.Chain)
			}
		}
	}
	return refusing, err
}
