package network

import (
	"context"
	"time"

	"github.com/skep-project/skep/agent/network/state"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// confirmTime limits how long ConfirmPorts waits for a change. After it, the managers ask again.
const confirmTime = time.Second

// ConfirmPorts returns the ids of the services for which the kernel admits no other ports and clients than the given ones. The question
// can overtake the change, so ConfirmPorts waits a moment until that is so for all of them.
func (m *Manager) ConfirmPorts(ctx context.Context, services []*dispatchv1.ServicePorts) [][]byte {
	ctx, stop := context.WithTimeout(ctx, confirmTime)
	defer stop()
	for {
		m.mu.Lock()
		served, changed := m.served, m.onServed
		m.mu.Unlock()
		var confirmed [][]byte
		for _, allowed := range services {
			if served != nil && !served.AdmitsMore(allowed) || served == nil && !m.HasRouter() {
				confirmed = append(confirmed, allowed.GetService())
			}
		}
		if len(confirmed) == len(services) {
			return confirmed
		}
		select {
		case <-ctx.Done():
			return confirmed
		case <-changed:
		}
	}
}

// takeRemovedPorts moves the removed ports to those whose connections must end. Call it before you read the state for an update.
func (m *Manager) takeRemovedPorts() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, port := range m.removedPorts {
		m.endingPorts[port] = none{}
	}
	m.removedPorts = nil
}

// closePorts ends the connections of removed ports after the kernel has got the state s, and lets ConfirmPorts use that state.
func (m *Manager) closePorts(s *state.State) error {
	err := m.router.EndConnections(m.endingPorts)
	if err == nil {
		clear(m.endingPorts)
	}
	if err != nil || m.router.PortsError() != nil {
		s = nil
	}
	m.setServed(s)
	return err
}

// setServed records the state that the kernel has. It is nil after an error, because the kernel can then have any earlier state.
func (m *Manager) setServed(s *state.State) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.served = s
	close(m.onServed)
	m.onServed = make(chan struct{})
}
