package csi

import (
	"slices"
	"time"

	"github.com/skep-project/skep/agent/exec"
)

func anyExclusive(claims []*claim) bool {
	return slices.ContainsFunc(claims, func(c *claim) bool { return c.spec.Exclusive })
}

func (v *volume) needsLease() bool {
	return (v.phase == mounting || v.phase == published) && v.record.Exclusive
}

// releaseWithoutLease begins the unmount of an exclusive task's volume when the lease and all its containers have ended. Another
// host can get the volume now. A mount that stayed would write its old state at the node's return, or keep the disk locked.
func (m *Manager) releaseWithoutLease(v *volume) {
	var over bool
	m.locked(func() {
		over = v.needsLease() && exec.Uptime() >= m.lease.Stop && len(m.waitingClaims(v)) == 0
		for _, c := range m.claims {
			if over && !c.active && c.spec.Exclusive {
				delete(c.admitted, v.id)
			}
		}
	})
	if over && len(m.users(v)) == 0 {
		m.update(func() { v.phase = unmounting })
	}
}

// nextLeaseCheck returns the timer for releaseWithoutLease, or nil. The caller holds m.mu.
func (m *Manager) nextLeaseCheck(v *volume) <-chan time.Time {
	if !v.needsLease() {
		return nil
	}
	return time.After(max(m.lease.Stop-exec.Uptime(), userPoll))
}
