package dns

import (
	"encoding/hex"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
)

// ttl is how many seconds a client may keep an answer. A container that keeps the address of
// a stopped task fails to connect, and asking again costs only microseconds on the same host.
const ttl = 1

// names is a [State] in the form for lookups: the containers by each of their addresses.
type names map[netip.Addr]container

// container is a container that may ask.
type container struct {
	membership
	// nameservers contains its own name servers. Empty: those of the host.
	nameservers []nameserver
	// stack, stackHosts and starting are its parts of [State.Stacks], [State.StackHosts] and [State.Starting].
	stack, stackHosts, starting scope
	team                        id.ID // zero: it has none
}

// scope contains the addresses of a [Scope], by network and canonical name.
type scope map[*network]map[string][]netip.Addr

// newScopes returns the scopes by the addresses of their containers.
func newScopes[K comparable](scopes map[K]Scope, networks map[id.ID]*network) map[netip.Addr]scope {
	all := map[netip.Addr]scope{}
	for _, s := range scopes {
		one := scope{}
		for x, list := range s.Names {
			if n := networks[x]; n != nil {
				one[n] = newNetwork(Network{Names: list}).addresses
			}
		}
		for _, address := range s.Containers {
			all[address] = one
		}
	}
	return all
}

// membership lists the networks of a container.
type membership []*network

// network contains the names of a network.
type network struct {
	suffix    string // ".back."; empty: it has no name
	internal  bool
	ipv6      bool
	addresses map[string][]netip.Addr // by canonical name, without duplicates
	hosts     map[string][]netip.Addr // the same for host names
	reverse   map[netip.Addr]string
	hostsOf   map[netip.Addr][]string // the host names with the address, in their order
	teams     map[string]id.ID        // as in [Network], by name without the last dot
}

// hides reports whether the containers of a team do not find a canonical name in the network.
func (n *network) hides(name string, team id.ID) bool {
	owner, has := n.teams[strings.TrimSuffix(name, ".")]
	return has && !team.IsZero() && owner != team
}

func newNames(s State) names {
	networks := make(map[id.ID]*network, len(s.Networks))
	for x, n := range s.Networks {
		networks[x] = newNetwork(n)
		networks[x].addHosts(n.Hosts)
		if n.Name != "" {
			networks[x].suffix = "." + dns.CanonicalName(n.Name)
		}
	}
	stackHosts := newScopes(s.StackHosts, networks)
	all, stacks, starting := make(names, len(s.Containers)), newScopes(s.Stacks, networks), newScopes(s.Starting, networks)
	for address, ids := range s.Containers {
		m := make(membership, 0, len(ids))
		for _, x := range ids {
			if networks[x] == nil {
				networks[x] = &network{}
			}
			m = append(m, networks[x])
		}
		all[address] = container{m, ownNameservers(s.Nameservers[address], m.isInternal()), stacks[address], stackHosts[address], starting[address], s.Teams[address]}
	}
	return all
}

// ownNameservers returns the servers and the namespaces from which they are asked. Containers may have
// only IPv4 addresses, so an IPv6 server is asked from the host. internal excludes those, because the
// container reaches no addresses outside its networks.
func ownNameservers(own Nameservers, internal bool) (servers []nameserver) {
	for _, a := range own.Addresses {
		switch {
		case a.Is4() || a.IsLoopback():
			servers = append(servers, nameserver{a, own.Namespace})
		case !internal:
			servers = append(servers, nameserver{a, ""})
		}
	}
	return servers[:min(len(servers), maxServers)]
}

// newNetwork omits names that cannot be in a DNS message.
func newNetwork(n Network) *network {
	x := &network{internal: n.Internal, ipv6: n.IPv6, teams: n.Teams, addresses: make(map[string][]netip.Addr, len(n.Names)), reverse: map[netip.Addr]string{}}
	for _, entry := range n.Names {
		name := dns.CanonicalName(entry.Name)
		if _, ok := dns.IsDomainName(name); !ok {
			continue
		}
		x.addresses[name] = append(x.addresses[name], entry.Addresses...)
		for _, a := range entry.Addresses {
			if x.reverse[a] == "" {
				x.reverse[a] = name
			}
		}
	}
	for name, list := range x.addresses {
		slices.SortFunc(list, netip.Addr.Compare)
		x.addresses[name] = slices.Compact(list)
	}
	return x
}

func (n *network) addHosts(hosts []Name) {
	n.hosts, n.hostsOf = newNetwork(Network{Names: hosts}).addresses, make(map[netip.Addr][]string, len(hosts))
	for _, host := range hosts {
		for _, a := range host.Addresses {
			n.hostsOf[a] = append(n.hostsOf[a], dns.CanonicalName(host.Name))
		}
	}
}

// isInternal reports whether the container reaches no addresses outside its networks.
func (m membership) isInternal() bool {
	return !slices.ContainsFunc(m, func(n *network) bool { return !n.internal })
}

// lookup returns at most limit records for a question. It reports whether the name exists,
// also if it has no records of the requested type.
func (c container) lookup(q dns.Question, limit int) (records []dns.RR, exists bool) {
	if q.Qclass != dns.ClassINET {
		return nil, false
	}
	name := dns.CanonicalName(q.Name)
	if address, ok := reverseAddress(name); ok {
		return c.lookupAddress(q, address)
	}
	records, exists = c.lookupName(q, name, limit)
	for _, n := range c.membership {
		if short, has := strings.CutSuffix(name, n.suffix); has && n.suffix != "" && !exists {
			inOne := c
			inOne.membership = membership{n}
			records, exists = inOne.lookupName(q, short+".", limit)
		}
	}
	return records, exists
}

// seeing returns the container without the networks that hide a canonical name from it.
func (c container) seeing(name string) container {
	if hides := func(n *network) bool { return n.hides(name, c.team) }; slices.ContainsFunc(c.membership, hides) {
		c.membership = slices.DeleteFunc(slices.Clone(c.membership), hides) // c is a copy
	}
	return c
}

// lookupName is lookup for a canonical name as its networks have it.
func (c container) lookupName(q dns.Question, name string, limit int) (records []dns.RR, exists bool) {
	c = c.seeing(name)
	source := c.sourceOf(name)
	for _, n := range c.membership {
		addresses, ok := source(n)[name]
		if more := c.starting[n][name]; len(more) > 0 {
			addresses, ok = slices.Concat(addresses, more), true
		}
		exists = exists || ok
		for _, i := range rand.Perm(len(addresses)) {
			records = append(records, n.records(q, addresses[i])...)
			if len(records) >= limit {
				return records[:limit], true
			}
		}
	}
	return records, exists
}

// sourceOf returns the first kind of names that has a name in one of the container's networks, or the last kind. The order
// is: services of its stack, all services, host names of its stack, all host names.
func (c container) sourceOf(name string) (source func(*network) map[string][]netip.Addr) {
	for _, source = range []func(*network) map[string][]netip.Addr{
		func(n *network) map[string][]netip.Addr { return c.stack[n] },
		func(n *network) map[string][]netip.Addr { return n.addresses },
		func(n *network) map[string][]netip.Addr { return c.stackHosts[n] },
		func(n *network) map[string][]netip.Addr { return n.hosts },
	} {
		if slices.ContainsFunc(c.membership, func(n *network) bool { _, has := source(n)[name]; return has }) {
			break
		}
	}
	return source
}

// records returns the answer for one address: its own record, and that of the IPv6 address that belongs to it.
func (n *network) records(q dns.Question, a netip.Addr) (all []dns.RR) {
	if q.Qtype == dns.TypeA || q.Qtype == dns.TypeANY {
		all = append(all, &dns.A{Hdr: header(q, dns.TypeA), A: a.AsSlice()})
	}
	if n.ipv6 && (q.Qtype == dns.TypeAAAA || q.Qtype == dns.TypeANY) {
		all = append(all, &dns.AAAA{Hdr: header(q, dns.TypeAAAA), AAAA: containerip.ToIPv6(a).AsSlice()})
	}
	return all
}

func (c container) lookupAddress(q dns.Question, address netip.Addr) (records []dns.RR, exists bool) {
	for _, n := range c.membership {
		name := c.nameOf(n, containerip.ToIPv4(address))
		switch {
		case name == "" || address.Is6() && !n.ipv6 || n.hides(name, c.team):
			continue
		case q.Qtype == dns.TypePTR || q.Qtype == dns.TypeANY:
			return []dns.RR{&dns.PTR{Hdr: header(q, dns.TypePTR), Ptr: name}}, true
		}
		return nil, true
	}
	return nil, false
}

// nameOf returns the name of an IPv4 address in a network, or "". That of a task leads the container back to this task alone.
func (c container) nameOf(n *network, address netip.Addr) string {
	for _, name := range n.hostsOf[address] {
		seen := c.seeing(name)
		if found := seen.sourceOf(name)(n)[name]; len(found) == 1 && found[0] == address && !n.hides(name, c.team) {
			return name
		}
	}
	return n.reverse[address]
}

// header returns the header of a record. Its name is written as in the question, because some
// clients compare them byte by byte.
func header(q dns.Question, kind uint16) dns.RR_Header {
	return dns.RR_Header{Name: q.Name, Rrtype: kind, Class: dns.ClassINET, Ttl: ttl}
}

// reverseAddress returns the address of a canonical name in in-addr.arpa or ip6.arpa.
func reverseAddress(name string) (netip.Addr, bool) {
	if digits, ok := strings.CutSuffix(name, ".in-addr.arpa."); ok {
		parts := strings.Split(digits, ".")
		slices.Reverse(parts)
		a, err := netip.ParseAddr(strings.Join(parts, "."))
		return a, err == nil && a.Is4()
	}
	digits, ok := strings.CutSuffix(name, ".ip6.arpa.")
	b, err := hex.DecodeString(reverseText(strings.ReplaceAll(digits, ".", "")))
	if !ok || err != nil || len(digits) != 63 { // 32 digits and the dots between them
		return netip.Addr{}, false
	}
	return netip.AddrFromSlice(b)
}

func reverseText(text string) string {
	b := []byte(text)
	slices.Reverse(b)
	return string(b)
}
