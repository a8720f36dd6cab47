package network

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/skep-project/skep/agent/network/floating"
	"github.com/skep-project/skep/agent/network/state"
)

// Floating returns the Keeper of the host's floating addresses. The caller runs it beside Run.
func (m *Manager) Floating() *floating.Keeper { return m.floating }

// removeFloating deletes the floating addresses. A daemon without a router has none.
func (m *Manager) removeFloating() error {
	if !m.HasRouter() {
		return nil
	}
	return m.floating.Remove()
}

// servedAddresses returns the floating addresses for which the host has rules after an update.
func servedAddresses(s *state.State, hasIPv6 bool) []netip.Addr {
	return slices.DeleteFunc(slices.Collect(maps.Keys(s.Floating)), func(a netip.Addr) bool { return a.Is6() && !hasIPv6 })
}

// isIsolated reports whether another node would probably serve clients better, because this one has lost all its peers. The loss of
// a single peer does not show which side is broken, so it counts only if this node has no task for the clients.
func isIsolated(s *state.State, peers int, silent outages) bool {
	if len(s.Floating) == 0 || peers == 0 || len(silent) < peers {
		return false
	}
	for _, o := range silent {
		if !o.Lost {
			return false
		}
	}
	return peers > 1 || !s.HasPublishedTask()
}
