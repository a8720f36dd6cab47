package network

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"time"

	"github.com/skep-project/skep/agent/network/liveness"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/state"
)

// A SimulatedRouter replaces the kernel in tests that run whole nodes in one process. Its methods must be safe for concurrent use.
type SimulatedRouter interface {
	liveness.Link
	// Update makes the router use a state and the silent nodes. It returns EADDRINUSE if the UDP port of the data path is taken.
	Update(s *state.State, silent map[overlay.Number]overlay.Outage) error
}

// Simulate replaces Run on a host without a kernel of its own. Until ctx ends, it probes the other nodes and reports on them as Run
// does, and passes each change to r. It does not connect containers.
func (m *Manager) Simulate(ctx context.Context, r SimulatedRouter) {
	m.simulated = r
	var watch sync.WaitGroup
	watch.Go(func() { m.watchNodes(ctx) })
	defer watch.Wait()
	check := time.NewTicker(hostCheckInterval)
	defer check.Stop()
	for ctx.Err() == nil {
		if s, _, _ := m.current(); s != nil {
			m.portInUse.Store(errors.Is(r.Update(s, m.silentNodes()), syscall.EADDRINUSE))
			m.takeRemovedPorts()
			m.setServed(s)
		}
		select {
		case <-ctx.Done():
		case <-m.wake:
		case <-m.verdicts:
		case <-check.C:
		}
	}
}
