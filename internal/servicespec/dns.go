package servicespec

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The C libraries of some images ignore what exceeds these limits.
const (
	maxNameservers   = 3 // glibc and musl
	maxSearchDomains = 6 // glibc before 2.26
	// maxResolvText is the length of all search domains, and of all options, with a space
	// between two of them. musl ignores a line of resolv.conf that has more than 254
	// characters, and the agent adds up to 16.
	maxResolvText = 254 - 16
)

// nameserverOfNetworks is the address at which containers ask for the names of their networks.
var nameserverOfNetworks = netip.AddrFrom4([4]byte{127, 0, 0, 11})

// dns validates settings for name resolution.
func (f *findings) dns(d *modelv1.DNSConfig) {
	n := len(d.GetNameservers())
	f.Check(n <= maxNameservers, "%d name servers: at most %d, because containers ignore the others", n, maxNameservers)
	for _, text := range d.GetNameservers() {
		a, err := netip.ParseAddr(text)
		f.Check(err == nil && a.Zone() == "" && !a.IsUnspecified() && !a.IsMulticast(), "name server %q: want its IPv4 or IPv6 address", faults.Truncate(text))
		f.Check(a.Unmap() != nameserverOfNetworks, "name server %s: containers with networks always use it; want the server that it asks for other names", text)
	}
	f.searchDomains(d.GetSearch())
	for _, text := range d.GetOptions() {
		valid := text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
		f.Check(valid, "DNS option %q: want one option without spaces, for example ndots:2", faults.Truncate(text))
	}
	f.resolvText("DNS options", d.GetOptions())
}

func (f *findings) searchDomains(domains []string) {
	f.Check(len(domains) <= maxSearchDomains, "%d search domains: at most %d, because some containers ignore the others", len(domains), maxSearchDomains)
	f.Check(len(domains) == 1 || !slices.Contains(domains, "."), `search domain ".": it means no search domain, so it must be the only one`)
	for _, text := range domains {
		_, err := netip.ParseAddr(text)
		isName := err != nil && !strings.Contains(text, "..") && IsHostName(strings.TrimSuffix(text, "."))
		f.Check(isName || text == ".", "search domain %q: want a domain name, for example example.com", faults.Truncate(text))
	}
	f.resolvText("search domains", domains)
}

// resolvText checks the length of the values in one line of resolv.conf.
func (f *findings) resolvText(what string, values []string) {
	n := len(strings.Join(values, " "))
	f.Check(n <= maxResolvText, "%s: %d characters, at most %d, because some containers ignore a longer line", what, n, maxResolvText)
}
