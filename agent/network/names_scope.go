package network

import (
	"net/netip"
	"strings"

	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/internal/id"
)

// withScopes returns the list with the names that only some containers of this node find. The entries must be those of the state.
func (l nameList) withScopes() nameList {
	l.dns.Stacks = l.stacks(l.state.localAddresses())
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

// stacks returns the names that stacks with local tasks share with other services, or nil if there is none. local is the
// result of localAddresses.
func (l nameList) stacks(local map[id.ID][]netip.Addr) (all map[string]dns.Scope) {
	stacks, containers := map[id.ID]string{}, map[string][]netip.Addr{}
	for _, r := range l.state.services {
		if stack := l.state.stackOf(*r.value); stack != "" {
			stacks[r.id], containers[stack] = stack, append(containers[stack], local[r.id]...)
		}
	}
	if len(stacks) == 0 {
		return nil
	}
	shared := l.sharedNames(stacks)
	for _, e := range l.entries {
		stack := stacks[e.service]
		if !shared[e.name] || len(containers[stack]) == 0 {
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
// that has one.
func (l nameList) sharedNames(stacks map[id.ID]string) map[string]bool {
	first, shared := map[string]string{}, map[string]bool{}
	for _, e := range l.entries {
		if stack, seen := first[e.name]; !seen {
			first[e.name] = stacks[e.service]
		} else if stack != stacks[e.service] {
			shared[e.name] = true
		}
	}
	return shared
}
