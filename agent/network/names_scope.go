package network

import (
	"net/netip"
	"strings"

	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/internal/id"
)

// withScopes returns the list with the names that only some containers of this node find. The entries must be those of the state.
func (l nameList) withScopes() nameList {
	local := l.state.localAddresses()
	l.dns.Stacks, l.dns.StackHosts = l.stacks(local)
	l.dns.Starting = l.state.starting(local)
	return l
}

// localAddresses returns the addresses of the tasks of this node, by service.
func (s *state) localAddresses() map[id.ID][]netip.Addr {
	all := map[id.ID][]netip.Addr{}
	for _, r := range s.tasks {
		if t := r.value; t.node == s.self {
			for _, a := range t.attachments {
				all[t.service] = append(all[t.service], a.address)
			}
		}
	}
	return all
}

// stackOf returns the stack of a service in lower case, or "". The managers send no labels. A service of a stack has the
// name STACK_NAME, and the alias NAME in its networks.
func (s *state) stackOf(v service) (stack string) {
	name := strings.ToLower(v.name)
	for network, aliases := range v.aliases {
		if n, has := s.networks[network]; !has || n.isolated {
			continue
		}
		for _, alias := range aliases {
			// The service shop_db_main can also have the alias main.
			if prefix, is := strings.CutSuffix(name, "_"+strings.ToLower(alias)); is && prefix != "" && (stack == "" || len(prefix) < len(stack)) {
				stack = prefix
			}
		}
	}
	return stack
}

// stacks returns the names and the host names that stacks with local tasks share with other services, or nil if there is
// none. local is the result of localAddresses.
func (l nameList) stacks(local map[id.ID][]netip.Addr) (names, hosts map[string]dns.Scope) {
	stacks, containers := map[id.ID]string{}, map[string][]netip.Addr{}
	for _, r := range l.state.services {
		if stack := l.state.stackOf(*r.value); stack != "" {
			stacks[r.id], containers[stack] = stack, append(containers[stack], local[r.id]...)
		}
	}
	if len(stacks) == 0 {
		return nil, nil
	}
	return l.stackScopes(stacks, containers, false), l.stackScopes(stacks, containers, true)
}

// stackScopes returns one result of stacks: the host names, or all others. containers contains the local addresses of each
// stack.
func (l nameList) stackScopes(stacks map[id.ID]string, containers map[string][]netip.Addr, hosts bool) (all map[string]dns.Scope) {
	shared := l.sharedNames(stacks, hosts)
	if len(shared) == 0 {
		return nil
	}
	for _, e := range l.entries {
		stack := stacks[e.service]
		if e.isHost() != hosts || !shared[e.name] || len(containers[stack]) == 0 {
			continue
		}
		if all == nil {
			all = map[string]dns.Scope{}
		}
		if all[stack].Names == nil {
			all[stack] = dns.Scope{Containers: containers[stack], Names: map[id.ID][]dns.Name{}}
		}
		all[stack].Names[e.network] = append(all[stack].Names[e.network], dns.Name{Name: e.name, Addresses: e.addresses})
	}
	return all
}

// sharedNames returns the names that a stack and a service outside of it have. stacks contains the stack of each service
// that has one. hosts selects the host names, or all others.
func (l nameList) sharedNames(stacks map[id.ID]string, hosts bool) map[string]bool {
	first, shared := map[string]string{}, map[string]bool{}
	for _, e := range l.entries {
		if e.isHost() != hosts {
			continue
		}
		if stack, seen := first[e.name]; !seen {
			first[e.name] = stacks[e.service]
		} else if stack != stacks[e.service] {
			shared[e.name] = true
		}
	}
	return shared
}

// starting returns the names "tasks.NAME" with the starting tasks of the services that have local tasks, or nil if there is
// none. The members of a cluster often become healthy only after they have found each other.
func (s *state) starting(local map[id.ID][]netip.Addr) (all map[id.ID]dns.Scope) {
	for service, containers := range local {
		addresses := s.groups.get(service).startingAddresses()
		if len(addresses) == 0 {
			continue
		}
		names := map[id.ID][]dns.Name{}
		for _, e := range s.namesOf(service) {
			if e.order == taskNames && len(addresses[e.network]) > 0 {
				names[e.network] = append(names[e.network], dns.Name{Name: e.name, Addresses: addresses[e.network]})
			}
		}
		if len(names) == 0 {
			continue
		}
		if all == nil {
			all = map[id.ID]dns.Scope{}
		}
		all[service] = dns.Scope{Containers: containers, Names: names}
	}
	return all
}

// startingAddresses returns the addresses of the tasks that are neither ready nor stopping, by network.
func (g group) startingAddresses() map[id.ID][]netip.Addr {
	all := map[id.ID][]netip.Addr{}
	for _, r := range g.tasks {
		if t := r.value; !t.ready && !t.stopping {
			for _, a := range t.attachments {
				all[a.network] = append(all[a.network], a.address)
			}
		}
	}
	return all
}
