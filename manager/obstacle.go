package manager

import (
	"fmt"
	"time"

	"github.com/skep-project/skep/internal/rpc"
)

// moveTime is longer than the time in which a manager with a new address gets contact with a working quorum.
const moveTime = 10 * time.Second

// obstacle returns why this manager cannot work although all managers may run, with the commands that help. It returns ""
// if it knows no such cause.
func (m *Manager) obstacle() string {
	if who := m.cfg.Credential.Get().Identity; rpc.PastGrace(who, time.Now()) {
		return fmt.Sprintf(`the certificate of this manager expired at %s, more than %d days ago by this host's clock; `+
			`if another manager has a leader, run "ctl swarm join" here, otherwise "ctl swarm init --force-new-cluster" on one manager`,
			who.NotAfter.UTC().Format(time.RFC3339), rpc.ExpiredGrace/(24*time.Hour))
	}
	rec := m.store.Snapshot().Member(m.RaftID())
	if rec != nil && m.cfg.Address != "" && rec.GetAddress() != m.cfg.Address && m.contactLoss.duration(m.raft.Status().InContact) > moveTime {
		return fmt.Sprintf(`the address of this manager has changed from %s to %s, and it reaches no leader to report that; `+
			`start the other managers, or if their addresses have changed too, run "ctl swarm init --force-new-cluster" on one and "ctl swarm join" on all other nodes`,
			rec.GetAddress(), m.cfg.Address)
	}
	return ""
}
