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

// setServed records the result of an update of the kernel to s. After an error, the kernel can have any earlier state.
func (m *Manager) setServed(s *state.State, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.served = s; err != nil {
		m.served = nil
	}
	close(m.onServed)
	m.onServed = make(chan struct{})
}
