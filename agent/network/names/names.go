// Package names derives the names of services and tasks from a state.
//
// Call [List.Update] with each state, beginning with the zero List, and pass [List.DNS] on if it has changed. Package dns
// answers the queries of containers with these names.
//
// Invariant: the names depend only on the newest state, also if Update has looked only at the changed services.
package names

import (
	"cmp"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
)

// The names of a network in their order: a reverse lookup returns the first one with the
// address.
const (
	serviceNames = iota
	aliases
	taskNames // with the prefix "tasks."
	// The DNS server has the names of single tasks in another list.
	hostNames
	taskIDs
)

// An entry is a name that a service has in a network. Several services can have the same alias.
type entry struct {
	network id.ID
	order   int
	name    string // in lower case
	service id.ID
	team    id.ID // of the service
	// addresses are in ascending order. They never change.
	addresses []netip.Addr
}

// compareNames orders the entries of a state. Those of one name follow each other.
func compareNames(a, b entry) int {
	return cmp.Or(id.Compare(a.network, b.network), cmp.Compare(a.order, b.order), cmp.Compare(a.name, b.name), id.Compare(a.service, b.service))
}

func (e entry) equal(other entry) bool {
	return compareNames(e, other) == 0 && e.team == other.team && slices.Equal(e.addresses, other.addresses)
}

func (e entry) isHost() bool { return e.order >= hostNames }

// A List contains the names of a state for the DNS server. The zero value has none.
type List struct {
	state   *state.State
	entries []entry // in the order of compareNames
	// DNS contains the names in the form of the DNS server. It never changes, because others use it.
	DNS dns.State
}

// Update returns the names of the next state, and whether they differ. If only services differ from the last state, the
// cost depends on them. namespace returns the path of a task's network namespace.
func (l List) Update(s *state.State, namespace func(task id.ID) string) (next List, changed bool) {
	var services map[id.ID]none
	onlyServices := false
	if l.state != nil {
		services, onlyServices = l.state.Changes(s)
	}
	if !onlyServices {
		next = List{s, allNames(s), dns.State{}}
		next.DNS = dns.State{Containers: containersOf(s), Networks: map[id.ID]dns.Network{}, Nameservers: nameserversOf(s, namespace)}
		for x := range s.Networks {
			next.DNS.Networks[x] = next.network(x)
		}
		next = next.withScopes()
		return next, l.state == nil || !reflect.DeepEqual(l.DNS, next.DNS)
	}
	next = List{s, l.entries, l.DNS}
	var removed, added []entry
	local := false
	for x := range services {
		local = local || hasLocal(l.state, x) || hasLocal(s, x)
		if old, now := namesOf(l.state, x), namesOf(s, x); !slices.EqualFunc(old, now, entry.equal) {
			removed, added = append(removed, old...), append(added, now...)
		}
	}
	if local {
		next.DNS.Containers, next.DNS.Nameservers = containersOf(s), nameserversOf(s, namespace)
	}
	if len(removed)+len(added) == 0 {
		if local {
			next = next.withScopes()
		}
		return next, local && !reflect.DeepEqual(l.DNS, next.DNS) // cheap for the networks, which are the same map
	}
	next.entries = diff.ReplaceSorted(l.entries, removed, added, compareNames)
	next.DNS.Networks = maps.Clone(l.DNS.Networks)
	touched := map[id.ID]none{}
	for _, e := range slices.Concat(removed, added) {
		touched[e.network] = none{}
	}
	for x := range touched {
		next.DNS.Networks[x] = next.network(x)
	}
	return next.withScopes(), true
}

// network returns the names of a network for the DNS server.
func (l List) network(x id.ID) dns.Network {
	n := dns.Network{Name: l.state.Networks[x].Name, Internal: l.state.Networks[x].Internal, IPv6: l.state.Networks[x].IPv6}
	first, _ := slices.BinarySearchFunc(l.entries, x, func(e entry, x id.ID) int { return id.Compare(e.network, x) })
	for i, e := range l.entries[first:] {
		if e.network != x {
			break
		}
		if !e.team.IsZero() && l.state.Networks[x].SeparatesTeams() {
			if n.Teams == nil {
				n.Teams = map[string]id.ID{}
			}
			n.Teams[e.name] = e.team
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

// containersOf returns the networks of the local tasks by their addresses.
func containersOf(s *state.State) map[netip.Addr][]id.ID {
	all := map[netip.Addr][]id.ID{}
	for _, r := range s.Tasks {
		if r.Value.Node != s.Self {
			continue
		}
		var networks []id.ID
		for _, a := range r.Value.Attachments {
			networks = append(networks, a.Network)
		}
		for _, a := range r.Value.Attachments {
			all[a.Address] = networks
		}
	}
	return all
}

// hasLocal reports whether a service has a task on this node.
func hasLocal(s *state.State, service id.ID) bool {
	return slices.ContainsFunc(s.Groups.Get(service).Tasks, func(r state.Row[state.Task]) bool { return r.Value.Node == s.Self })
}

// nameserversOf returns the name servers of the local tasks whose service has its own. namespace
// returns the path of a task's network namespace.
func nameserversOf(s *state.State, namespace func(task id.ID) string) map[netip.Addr]dns.Nameservers {
	var all map[netip.Addr]dns.Nameservers // nil without one, as in a state file without the field
	for x, t := range s.Tasks.All() {
		if !t.Team.IsZero() { // the host asks IPv6 servers itself, past the rules of the router
			t.Nameservers = slices.DeleteFunc(slices.Clone(t.Nameservers), netip.Addr.Is6)
		}
		if len(t.Nameservers) == 0 || !s.IsLocal(t) {
			continue
		}
		if all == nil {
			all = map[netip.Addr]dns.Nameservers{}
		}
		for _, a := range t.Attachments {
			all[a.Address] = dns.Nameservers{Addresses: t.Nameservers, Namespace: namespace(x)}
		}
	}
	return all
}

// allNames returns the names of all services.
func allNames(s *state.State) (all []entry) {
	for x := range s.Services.All() {
		all = append(all, namesOf(s, x)...)
	}
	slices.SortFunc(all, compareNames)
	return all
}

// namesOf returns the names of a service. Its name and aliases have its virtual address, or the addresses of its ready
// tasks if it has none. The names with the prefix "tasks." always have the addresses of the ready tasks. A service without
// one can have names without an address. The containers of an isolated network do not reach each other, so it has no
// names. The host names of the tasks are also names of their service.
func namesOf(s *state.State, service id.ID) (all []entry) {
	svc := s.Services.Get(service)
	if svc.Name == "" {
		return nil
	}
	for network := range s.NetworksOf(service) {
		if s.Networks[network].Isolated {
			continue
		}
		tasks := s.Backends(state.Membership{Service: service, Network: network})
		direct := tasks
		if i := slices.IndexFunc(svc.Virtual, func(a state.Attachment) bool { return a.Network == network }); i >= 0 {
			direct = []netip.Addr{svc.Virtual[i].Address}
		}
		add := func(order int, name string, addresses []netip.Addr) {
			all = append(all, entry{network, order, strings.ToLower(name), service, svc.Team, addresses})
		}
		add(serviceNames, svc.Name, direct)
		for _, name := range append([]string{svc.Name}, svc.Aliases[network]...) {
			if !strings.EqualFold(name, svc.Name) {
				add(aliases, name, direct)
			}
			add(taskNames, "tasks."+name, tasks)
		}
	}
	all = append(all, hostNamesOf(s, service)...)
	slices.SortFunc(all, compareNames)
	return slices.CompactFunc(all, entry.equal) // an alias can occur twice, or be the name
}

// hostNamesOf returns the names of the tasks of a service, in any order. Each task has its short id. A host name has the addresses of its
// ready tasks, or those of its starting tasks if none is ready.
func hostNamesOf(s *state.State, service id.ID) (all []entry) {
	type key struct {
		network id.ID
		name    string
		ready   bool
	}
	add := func(network id.ID, order int, name string, addresses []netip.Addr) {
		if !s.Networks[network].Isolated {
			all = append(all, entry{network, order, name, service, s.Services.Get(service).Team, addresses})
		}
	}
	found := map[key][]netip.Addr{}
	for _, r := range s.Groups.Get(service).Tasks {
		t := r.Value
		for _, a := range t.Attachments {
			if t.Name != "" {
				add(a.Network, taskIDs, t.Name, []netip.Addr{a.Address})
			}
			isPublished := !t.TeamHostname || s.Networks[a.Network].OfTeam
			if k := (key{a.Network, t.Hostname, t.Ready}); t.Hostname != "" && !t.Stopping && isPublished {
				found[k] = append(found[k], a.Address)
			}
		}
	}
	for k, addresses := range found {
		if k.ready || found[key{k.network, k.name, true}] == nil {
			slices.SortFunc(addresses, netip.Addr.Compare)
			add(k.network, hostNames, k.name, addresses)
		}
	}
	return all
}

type none = struct{}
