package network

// isOnStandby reports whether the router exists only for the probes between neighbors, and these probes get answers. The answers
// show that the router works, and events show the loss of the host's rules. So an idle node saves most of the regular checks, which
// would take a quarter of its CPU time. The first task, or a probe without an answer, ends the standby. Only Run may call it.
func (m *Manager) isOnStandby() bool {
	s, _, _ := m.current()
	hasEvents := m.firewall.isSubscribed() && m.routing.isSubscribed()
	if s == nil || m.failed != nil || !hasEvents {
		return false
	}
	objects := len(s.Networks) + len(s.Services) + len(s.Tasks) + len(s.Floating)
	return objects == 0 && m.neighborsAnswer.Load()
}
