package explain

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// lock explains why the manager of this host is locked.
func lock(daemon *localv1.InfoResponse) *controlv1.Finding {
	return &controlv1.Finding{
		Cause: fmt.Sprintf("%s: this manager is locked, and needs unlock key %d", daemon.GetHostname(), daemon.GetLockNumber()),
		Evidence: []string{
			"the key protects the disk of the manager since " + formatTime(daemon.GetLockSince()),
			"with autolock, a manager needs the key each time it starts",
			"a manager that is not locked shows the key: ctl swarm unlock-key",
		},
		Command: "ctl swarm unlock",
	}
}

// fault explains why this host cannot ask a manager: its daemon has an error, such as a lost connection.
func fault(daemon *localv1.InfoResponse) *controlv1.Finding {
	f := &controlv1.Finding{
		Cause:   daemon.GetHostname() + ": " + strings.ReplaceAll(strings.TrimSpace(daemon.GetError()), "\n", "; "),
		Command: "journalctl -u skep -n 50",
	}
	if managers := daemon.GetManagerAddresses(); len(managers) > 0 {
		f.Evidence = []string{"it knows these managers: " + strings.Join(managers, ", ")}
	}
	if daemon.GetWitness() {
		f.Evidence = append(f.Evidence, "it is the witness: it stores the log of the swarm and cannot read it, so it cannot replace them",
			"only if the disks of all managers are lost, restore a backup: ctl swarm restore")
	}
	return f
}

// hungDisk explains why a manager has only an old state, although the swarm has a leader.
func hungDisk() *controlv1.Finding {
	return &controlv1.Finding{Cause: rpc.LeftBehind, Command: "ctl info", Evidence: []string{
		"this answer is from its last state: use another manager for the present one",
		"on its host, look for disk errors with dmesg",
	}}
}

// quorum explains why the swarm has no leader. unreachable names the managers that do not respond. daemon is nil
// for a remote manager, and last, the last known state of the swarm, if no manager has it.
func quorum(unreachable []string, daemon *localv1.InfoResponse, last *controlv1.GetClusterResponse) *controlv1.Finding {
	if len(unreachable) == 0 {
		return &controlv1.Finding{Cause: "the swarm has no leader, although every manager seems to respond", Command: "ctl info",
			Evidence: []string{"an election can take some seconds on a slow network"}}
	}
	f := &controlv1.Finding{Cause: "the swarm has no leader, because too few managers respond", Command: "journalctl -u skep -n 50"}
	since := daemon.GetUnreachableSince()
	for _, name := range unreachable {
		name, silence, measured := phrase.CutSilence(name)
		text := name + " does not respond"
		if measured {
			text = name + " has not responded for " + silence
		}
		if i := slices.Index(daemon.GetUnreachableManagers(), name); i >= 0 && i < len(since) && since[i] != 0 {
			text = name + " has not responded since " + formatTime(since[i])
		}
		f.Evidence = append(f.Evidence, text)
	}
	f.Evidence = append(f.Evidence, "start them again: the command shows on each machine what its daemon reports",
		"only if their disks are lost: ctl swarm init --force-new-cluster")
	if last.GetManagers() == 2 && last.GetWitness() == "" {
		f.Evidence = append(f.Evidence, "two managers tolerate no failure; later, let a worker vote: ctl node promote --witness NODE")
	}
	return f
}

func formatTime(nanos int64) string {
	return time.Unix(0, nanos).UTC().Format("2006-01-02 15:04 MST")
}
