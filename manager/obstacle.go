package manager

import (
	"fmt"
	"time"

	"github.com/skep-project/skep/internal/rpc"
)

// obstacle returns why this manager cannot work although all managers may run, with the commands that help. It returns ""
// if it knows no such cause.
func (m *Manager) obstacle() string {
	if who := m.cfg.Credential.Get().Identity; rpc.PastGrace(who, time.Now()) {
		return fmt.Sprintf(`the certificate of this manager expired at %s, more than %d days ago by this host's clock; `+
			`if another manager has a leader, run "ctl swarm join" here, otherwise "ctl swarm init --force-new-cluster" on one manager`,
			who.NotAfter.UTC().Format(time.RFC3339), rpc.ExpiredGrace/(24*time.Hour))
	}
	return ""
}
