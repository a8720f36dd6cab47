package virtualtime

import (
	"testing"
	"time"

	"github.com/skep-project/skep/manager/audit"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// joinWith adds a worker that joins with a token.
func (c *cluster) joinWith(name, token string, via *host) *host {
	c.t.Helper()
	h := c.host(name)
	if _, err := h.tryJoin(token, via); err != nil {
		c.t.Fatalf("join %s: %v", name, err)
	}
	return h
}

func TestOnlyGoneWorkersOfTheTokenAreRemoved(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		const after = 2 * time.Minute
		m := c.managers(1, nil)[0]
		token, _ := m.token(&controlv1.CreateTokenRequest{Uses: 10, Ttl: int64(time.Minute), GoneAfter: int64(after)})
		gone, pinned, alive := c.joinWith("gone", token, m), c.joinWith("pinned", token, m), c.joinWith("alive", token, m)
		other := c.workers(1, m)[0]
		m.ready(5)
		m.createPinnedVolume(pinned)
		m.mustRun("web", 4)
		for _, h := range []*host{gone, pinned, other} {
			h.kill()
		}
		c.until(3*lease, "the node down", func() bool { return m.state(gone) == down })
		took := c.until(after+time.Minute, "the node removed", func() bool { return m.nodes()[gone.name] == nil })
		if took < after {
			t.Errorf("the node was removed %v after it was down, want at least %v", took, after)
		}
		time.Sleep(after)
		for _, h := range []*host{pinned, alive, other} {
			if m.nodes()[h.name] == nil {
				t.Errorf("%s was removed", h.name)
			}
		}
		if got := len(m.tasks("web", isRunning)); got != 4 {
			t.Errorf("%d tasks run, want 4", got)
		}
		m.awaitAuditRecord("the removal", func(r audit.Record) bool {
			return r.Did == "RemoveGoneNode" && len(r.Objects) > 0 && r.Objects[0].Name == gone.name
		})
		m.checkBackup("the removal")
	})
}

func TestANewLeaderRemovesNoGoneNodeEarly(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		const after = time.Minute
		ms := c.managers(3, nil)
		token, _ := ms[0].token(&controlv1.CreateTokenRequest{GoneAfter: int64(after)})
		w := c.joinWith("w", token, ms[0])
		ms[0].ready(4)
		w.kill()
		c.until(3*lease, "the node down", func() bool { return ms[1].state(w) == down })
		for _, m := range ms {
			m.kill()
		}
		time.Sleep(time.Hour) // for the managers, the same as a clock that jumps
		ms[1].start()
		ms[2].start()
		c.until(15*time.Second, "a leader", func() bool { return ms[1].leads() || ms[2].leads() })
		if took := c.until(2*after, "the node removed", func() bool { return ms[1].nodes()[w.name] == nil }); took < after {
			t.Errorf("the new leader removed the node after %v, want at least %v", took, after)
		}
	})
}
