package network

import (
	"cmp"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/internal/id"
)

// The names of a network in their order: a reverse lookup returns the first one with the
// address.
const (
	serviceNames = iota
	aliases
	taskNames // with the prefix "tasks."
	hostNames // of single tasks; the DNS server has them in another list
)

// A nameEntry is a name that a service has in a network. Several services can have the same alias.
type nameEntry struct {
	network id.ID
	order   int
	name    string // in lower case
	service id.ID
	// addresses are in ascending order. They never change.
	addresses []netip.Addr
}

// compareNames orders the entries of a state. Those of one name follow each other.
func compareNames(a, b nameEntry) int {
	return cmp.Or(id.Compare(a.network, b.network), cmp.Compare(a.order, b.order), cmp.Compare(a.name, b.name), id.Compare(a.service, b.service))
}

func (e nameEntry) equal(other nameEntry) bool {
	return compareNames(e, other) == 0 && slices.Equal(e.addresses, other.addresses)
}

func (e nameEntry) isHost() bool { return e.order == hostNames }

// A nameList contains the names of a state for the DNS server. The zero value has none.
type nameList struct {
	state   *state
	entries []nameEntry // in the order of compareNames
	dns     dns.State   // never changes, because others use it
}

// update returns the names of the next state, and whether they differ. If only services differ from the last state, the
// cost depends on them. namespace returns the path of a task's network namespace.
func (l nameList) update(s *state, namespace func(task id.ID) string) (next nameList, changed bool) {
	var services map[id.ID]none
	onlyServices := false
	if l.state != nil {
		services, onlyServices = l.state.changes(s)
	}
	if !onlyServices {
		next = nameList{s, s.names(), dns.State{}}
		next.dns = dns.State{Containers: s.containers(), Networks: map[id.ID]dns.Network{}, Nameservers: s.nameservers(namespace)}
		for x := range s.networks {
			next.dns.Networks[x] = next.network(x)
		}
		next = next.withScopes()
		return next, l.state == nil || !reflect.DeepEqual(l.dns, next.dns)
	}
	next = nameList{s, l.entries, l.dns}
	var removed, added []nameEntry
	local := false
	for x := range services {
		local = local || l.state.hasLocal(x) || s.hasLocal(x)
		if old, now := l.state.namesOf(x), s.namesOf(x); !slices.EqualFunc(old, now, nameEntry.equal) {
			removed, added = append(removed, old...), append(added, now...)
		}
	}
	if local {
		next.dns.Containers, next.dns.Nameservers = s.containers(), s.nameservers(namespace)
	}
	if len(removed)+len(added) == 0 {
		if local {
			next = next.withScopes()
		}
		return next, local && !reflect.DeepEqual(l.dns, next.dns) // cheap for the networks, which are the same map
	}
	next.entries = replaceSorted(l.entries, removed, added, compareNames)
	next.dns.Networks = maps.Clone(l.dns.Networks)
	touched := map[id.ID]none{}
	for _, e := range slices.Concat(removed, added) {
		touched[e.network] = none{}
	}
	for x := range touched {
		next.dns.Networks[x] = next.network(x)
	}
	return next.withScopes(), true
}

// network returns the names of a network for the DNS server.
func (l nameList) network(x id.ID) dns.Network {
	n := dns.Network{Internal: l.state.networks[x].internal, IPv6: l.state.networks[x].ipv6}
	first, _ := slices.BinarySearchFunc(l.entries, x, func(e nameEntry, x id.ID) int { return id.Compare(e.network, x) })
	for i, e := range l.entries[first:] {
		if e.network != x {
			break
		}
		if e.isHost() {
			n.Hosts = append(n.Hosts, dns.Name{Name: e.name, Addresses: e.addresses})
			continue
		}
		if last := len(n.Names) - 1; i > 0 && n.Names[last].Name == e.name && l.entries[first+i-1].order == e.order {
			all := slices.Concat(n.Names[last].Addresses, e.addresses)
			slices.SortFunc(all, netip.Addr.Compare)
			n.Names[last].Addresses = slices.Compact(all)
			continue
		}
		n.Names = append(n.Names, dns.Name{Name: e.name, Addresses: e.addresses})
	}
	return n
}

// containers returns the networks of the local tasks by their addresses.
func (s *state) containers() map[netip.Addr][]id.ID {
	all := map[netip.Addr][]id.ID{}
	for _, r := range s.tasks {
		if r.value.node != s.self {
			continue
		}
		var networks []id.ID
		for _, a := range r.value.attachments {
			networks = append(networks, a.network)
		}
		for _, a := range r.value.attachments {
			all[a.address] = networks
		}
	}
	return all
}

// hasLocal reports whether a service has a task on this node.
func (s *state) hasLocal(service id.ID) bool {
	return slices.ContainsFunc(s.groups.get(service).tasks, func(r row[task]) bool { return r.value.node == s.self })
}

// nameservers returns the name servers of the local tasks whose service has its own. namespace
// returns the path of a task's network namespace.
func (s *state) nameservers(namespace func(task id.ID) string) map[netip.Addr]dns.Nameservers {
	var all map[netip.Addr]dns.Nameservers // nil without one, as in a state file without the field
	for x, t := range s.tasks.all() {
		if len(t.nameservers) == 0 || !s.isLocal(t) {
			continue
		}
		if all == nil {
			all = map[netip.Addr]dns.Nameservers{}
		}
		for _, a := range t.attachments {
			all[a.address] = dns.Nameservers{Addresses: t.nameservers, Namespace: namespace(x)}
		}
	}
	return all
}

// names returns the names of all services.
func (s *state) names() (all []nameEntry) {
	for x := range s.services.all() {
		all = append(all, s.namesOf(x)...)
	}
	slices.SortFunc(all, compareNames)
	return all
}

// namesOf returns the names of a service. Its name and aliases have its virtual address, or the addresses of its ready
// tasks if it has none. The names with the prefix "tasks." always have the addresses of the ready tasks. A service without
// one can have names without an address. The containers of an isolated network do not reach each other, so it has no
// names. The host names of the tasks are also names of their service.
func (s *state) namesOf(service id.ID) (all []nameEntry) {
	v := s.services.get(service)
	if v.name == "" {
		return nil
	}
	for network := range s.networksOf(service) {
		if s.networks[network].isolated {
			continue
		}
		tasks := s.backends(membership{service, network})
		direct := tasks
		if i := slices.IndexFunc(v.virtual, func(a attachment) bool { return a.network == network }); i >= 0 {
			direct = []netip.Addr{v.virtual[i].address}
		}
		add := func(order int, name string, addresses []netip.Addr) {
			all = append(all, nameEntry{network, order, strings.ToLower(name), service, addresses})
		}
		add(serviceNames, v.name, direct)
		for _, name := range append([]string{v.name}, v.aliases[network]...) {
			if !strings.EqualFold(name, v.name) {
				add(aliases, name, direct)
			}
			add(taskNames, "tasks."+name, tasks)
		}
	}
	all = append(all, s.hostNamesOf(service)...)
	slices.SortFunc(all, compareNames)
	return slices.CompactFunc(all, nameEntry.equal) // an alias can occur twice, or be the name
}

// hostNamesOf returns the host names of the tasks of a service, in any order. A name has the addresses of its ready tasks,
// or those of its starting tasks if none is ready.
func (s *state) hostNamesOf(service id.ID) (all []nameEntry) {
	type key struct {
		network id.ID
		name    string
		ready   bool
	}
	found := map[key][]netip.Addr{}
	for _, r := range s.groups.get(service).tasks {
		if t := r.value; t.hostname != "" && !t.stopping {
			for _, a := range t.attachments {
				k := key{a.network, t.hostname, t.ready}
				found[k] = append(found[k], a.address)
			}
		}
	}
	for k, addresses := range found {
		if !s.networks[k.network].isolated && (k.ready || found[key{k.network, k.name, true}] == nil) {
			slices.SortFunc(addresses, netip.Addr.Compare)
			all = append(all, nameEntry{k.network, hostNames, k.name, service, addresses})
		}
	}
	return all
}

// networksOf returns the networks of a service, also those without a ready task.
func (s *state) networksOf(service id.ID) map[id.ID]none {
	v, all := s.services.get(service), map[id.ID]none{}
	for network := range s.groups.get(service).backends {
		all[network] = none{}
	}
	for _, a := range v.virtual {
		all[a.network] = none{}
	}
	for network := range v.aliases {
		if _, has := s.networks[network]; has {
			all[network] = none{}
		}
	}
	return all
}
