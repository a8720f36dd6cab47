package portspec

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"net/netip"
	"slices"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// AllClients is the value of "from" with which a request removes the limit of a port. The managers never store it.
const AllClients = "all"

// IsLimited reports whether only some clients may connect to a port, which may be nil.
func IsLimited(p *modelv1.PublishedPort) bool { return len(p.GetFrom()) > 0 && !removesLimit(p) }

func removesLimit(p *modelv1.PublishedPort) bool {
	return slices.Equal(p.GetFrom(), []string{AllClients})
}

// SplitLimited returns the ports for all clients, and those for some clients only.
func SplitLimited(ports []*modelv1.PublishedPort) (open, limited []*modelv1.PublishedPort) {
	if !slices.ContainsFunc(ports, IsLimited) {
		return ports, nil
	}
	for _, p := range ports {
		if IsLimited(p) {
			limited = append(limited, p)
		} else {
			open = append(open, p)
		}
	}
	return open, limited
}

// ParseClients parses one value of "from": an IP address, or a range such as "192.168.7.0/24".
func ParseClients(text string) (netip.Prefix, error) {
	clients, err := netip.ParsePrefix(text)
	if a, notAddress := netip.ParseAddr(text); notAddress == nil && a.Zone() == "" {
		clients, err = netip.PrefixFrom(a, a.BitLen()), nil
	}
	switch {
	case err != nil:
		return netip.Prefix{}, fmt.Errorf("from %.100q: want an IP address, a range such as 192.168.7.0/24, or %s", text, AllClients)
	case clients.Addr().Is4In6():
		return netip.Prefix{}, fmt.Errorf("from %q: want the IPv4 address in its usual form", text)
	case clients != clients.Masked(): // the user can mean one machine, or the whole subnet of that machine
		return netip.Prefix{}, fmt.Errorf("from %q: want %s for one address, or %s for the range", text, clients.Addr(), clients.Masked())
	}
	return clients, nil
}

// SplitFrom splits a list of values of "from" that are separated by commas.
func SplitFrom(list string) (from []string) {
	for text := range strings.SplitSeq(list, ",") {
		from = append(from, strings.TrimSpace(text))
	}
	return from
}

// NormalizeFrom returns the values of "from" in the stored form: sorted, without repetitions, and a single address without a length.
func NormalizeFrom(from []string) ([]string, error) {
	if len(from) > MaxPortClients {
		return nil, fmt.Errorf("from has %d addresses and ranges: at most %d", len(from), MaxPortClients)
	}
	if slices.Contains(from, AllClients) {
		if slices.ContainsFunc(from, func(text string) bool { return text != AllClients }) {
			return nil, errors.New("from has both all and addresses: want only one of them")
		}
		return []string{AllClients}, nil
	}
	var ranges []netip.Prefix
	for _, text := range from {
		clients, err := ParseClients(text)
		if err != nil {
			return nil, err
		}
		ranges = append(ranges, clients)
	}
	slices.SortFunc(ranges, CompareClients)
	var texts []string
	for _, clients := range slices.Compact(ranges) {
		texts = append(texts, FormatClients(clients))
	}
	return texts, nil
}

// CompareClients orders ranges by their first address. A range comes before those that it contains.
func CompareClients(a, b netip.Prefix) int {
	return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
}

// FormatClients formats a range, and a single address without its length.
func FormatClients(clients netip.Prefix) string {
	if clients.IsSingleIP() {
		return clients.Addr().String()
	}
	return clients.String()
}

// IsLoopbackBinding reports whether the address in a port such as "127.0.0.1:5432:5432" is one that "from" can stand for. Only
// the host itself connects from 127.0.0.1 and ::1. Any other address would select the address of the server, not the client.
func IsLoopbackBinding(address string) bool { return address == "127.0.0.1" || address == "::1" }

// IsLoopbackOnly reports whether a port admits only clients with a loopback address.
func IsLoopbackOnly(p *modelv1.PublishedPort) bool {
	return IsLimited(p) && !slices.ContainsFunc(p.GetFrom(), func(text string) bool {
		clients, err := ParseClients(text)
		return err != nil || !clients.Addr().IsLoopback()
	})
}

// AdmitsEveryone reports whether each machine can connect to a port: the port has no limit, or its ranges cover IPv4 or IPv6 completely.
func AdmitsEveryone(p *modelv1.PublishedPort) bool {
	var last netip.Prefix
	counts := map[int]*big.Int{32: new(big.Int), 128: new(big.Int)} // of the admitted addresses, by their length
	size := func(bits int) *big.Int { return new(big.Int).SetBit(new(big.Int), bits, 1) }
	for _, text := range p.GetFrom() { // in the stored order, a range comes before those that it contains
		clients, err := ParseClients(text)
		if err != nil || last.Overlaps(clients) {
			continue
		}
		last = clients
		length := clients.Addr().BitLen()
		if count := counts[length]; count.Add(count, size(length-clients.Bits())).Cmp(size(length)) == 0 {
			return true
		}
	}
	return !IsLimited(p)
}

// MaxListed limits the ports and the ranges that a message names. It counts the others.
const MaxListed = 5

// List names ports in a message: "port 80", or "ports 80, 53/udp".
func List(ports []*modelv1.PublishedPort) string {
	var texts []string
	for _, p := range ports {
		if p.GetPublished() == 0 { // the managers have not chosen it yet
			texts = append(texts, fmt.Sprint("for target ", p.GetTarget()))
		} else {
			texts = append(texts, Of(p).String())
		}
	}
	if len(texts) == 1 {
		return "port " + texts[0]
	}
	return "ports " + ShortList(texts)
}

// DescribeLimits says who may connect to limited ports: "only 192.168.7.0/24 can connect to port 5432".
func DescribeLimits(limited []*modelv1.PublishedPort) string {
	clients := ShortList(limited[0].GetFrom())
	if slices.ContainsFunc(limited, func(p *modelv1.PublishedPort) bool { return !slices.Equal(p.GetFrom(), limited[0].GetFrom()) }) {
		clients = "some clients"
	}
	return "only " + clients + " can connect to " + List(limited)
}

// ShortList joins the first texts, and counts the others.
func ShortList(texts []string) string {
	if len(texts) > MaxListed {
		return fmt.Sprintf("%s and %d more", strings.Join(texts[:MaxListed], ", "), len(texts)-MaxListed)
	}
	return strings.Join(texts, ", ")
}
