package network

import (
	"context"
	"errors"
	"maps"
	"sync"

	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
)

// A verdict says that a node is silent, lost or back. Clients wait for it, so it overtakes the slow work of Run.

// maxGivingWay limits how often one update starts again for a verdict. Further verdicts wait for its end.
const maxGivingWay = 3

// hasVerdicts reports whether the silent nodes differ from those of the last change.
func (m *Manager) hasVerdicts() bool { return !maps.Equal(m.silentNodes(), m.avoided) }

// applyVerdicts changes the router and the names for new verdicts. It returns false if these need an update.
func (m *Manager) applyVerdicts(ctx context.Context) bool {
	if !m.hasVerdicts() {
		return true
	}
	m.avoided = m.silentNodes()
	s, err := m.router.Avoid(ctx, m.avoided)
	if err == nil { // the update reports an error that lasts
		m.sendNames(s)
	}
	return err == nil
}

// updateRouter updates the router, and applies verdicts before and during that.
func (m *Manager) updateRouter(ctx context.Context, t router.Target) (map[id.ID]error, error) {
	t.GiveWay, t.Beside = m.hasVerdicts, func(work func() error) error { return m.applyVerdictsDuring(ctx, work) }
	for gaveWay := 0; ; gaveWay++ {
		// Without a network, the names have ended and must not return.
		if t.State.NeedsRouter() && m.hasVerdicts() && m.applyVerdicts(ctx) {
			_ = m.router.Complete() // after an error, the update compares all objects
		}
		if gaveWay == maxGivingWay {
			t.GiveWay = nil
		}
		t.Silent = m.avoided
		if results, err := m.router.Update(ctx, t); !errors.Is(err, router.ErrGaveWay) {
			return results, err
		}
	}
}

// applyVerdictsDuring implements [router.Target.Beside].
func (m *Manager) applyVerdictsDuring(ctx context.Context, work func() error) error {
	var applying sync.WaitGroup
	defer applying.Wait()
	done := make(chan struct{})
	defer close(done)
	applying.Go(func() {
		for received := false; ; received = true {
			select {
			case <-m.verdicts:
				if !m.applyVerdicts(ctx) {
					wait.Notify(m.wake)
				}
			case <-done:
				if received {
					wait.Notify(m.verdicts) // Run deletes their flows
				}
				return
			}
		}
	})
	return work()
}
