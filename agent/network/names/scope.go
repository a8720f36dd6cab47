package names

import (
	"net/netip"
	"strings"

	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
)

// withScopes returns the list with the names that only some containers of this node find. The entries must be those of the state.
func (l List) withScopes() List {
	local := localAddresses(l.state)
	l.DNS.Stacks, l.DNS.StackHosts = l.stacks(local)
	l.DNS.Starting = startingScopes(l.state, local)
	l.DNS.Teams = localTeams(l.state)
	return l
}

// localTeams maps each local task address to the task's team. It returns nil if no local task has a team.
func localTeams(s *state.State) map[netip.Addr]id.ID {
	if len(s.Teams) == 0 {
		return nil
	}
	all := map[netip.Addr]id.ID{}
	for _, r := range s.Tasks {
		if t := r.Value; t.Node == s.Self && !t.Team.IsZero() {
			for _, a := range t.Attachments {
				all[a.Address] = t.Team
			}
		}
	}
	return all
}

// localAddresses returns the addresses of the tasks of this node, by service.
func localAddresses(s *state.State) map[id.ID][]netip.Addr {
	all := map[id.ID][]netip.Addr{}
	for _, r := range s.Tasks {
		if t := r.Value; t.Node == s.Self {
			for _, a := range t.Attachments {
				all[t.Service] = append(all[t.Service], a.Address)
			}
		}
	}
	return all
}

// stackOf returns the stack of a service in lower case, or "". The managers send no labels. A service of a stack has the
// name STACK_NAME, and the alias NAME in its networks.
func stackOf(s *state.State, svc state.Service) (stack string) {
	name := strings.ToLower(svc.Name)
	for network, aliases := range svc.Aliases {
		if n, has := s.Networks[network]; !has || n.Isolated {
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
func (l List) stacks(local map[id.ID][]netip.Addr) (names, hosts map[string]dns.Scope) {
	stacks, containers := map[id.ID]string{}, map[string][]netip.Addr{}
	for _, r := range l.state.Services {
		if stack := stackOf(l.state, *r.Value); stack != "" {
			stacks[r.ID], containers[stack] = stack, append(containers[stack], local[r.ID]...)
		}
	}
	if len(stacks) == 0 {
		return nil, nil
	}
	return l.stackScopes(stacks, containers, false), l.stackScopes(stacks, containers, true)
}

// stackScopes returns one result of stacks: the host names, or all others. containers contains the local addresses of each
// stack.
func (l List) stackScopes(stacks map[id.ID]string, containers map[string][]netip.Addr, hosts bool) (all map[string]dns.Scope) {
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
func (l List) sharedNames(stacks map[id.ID]string, hosts bool) map[string]bool {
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

// startingScopes returns the names "tasks.NAME" with the starting tasks of the services that have local tasks, or nil if there is
// none. The members of a cluster often become healthy only after they have found each other.
func startingScopes(s *state.State, local map[id.ID][]netip.Addr) (all map[id.ID]dns.Scope) {
	for service, containers := range local {
		addresses := startingAddresses(s.Groups.Get(service))
		if len(addresses) == 0 {
			continue
		}
		names := map[id.ID][]dns.Name{}
		for _, e := range namesOf(s, service) {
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
func startingAddresses(g state.Group) map[id.ID][]netip.Addr {
	all := map[id.ID][]netip.Addr{}
	for _, r := range g.Tasks {
		if t := r.Value; !t.Ready && !t.Stopping {
			for _, a := range t.Attachments {
				all[a.Network] = append(all[a.Network], a.Address)
			}
		}
	}
	return all
}
