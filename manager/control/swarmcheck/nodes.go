package swarmcheck

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// minVoters is the smallest group that keeps its quorum after the loss of one member.
const minVoters = 3

func voters(snap *store.Snapshot) (n int) {
	for m := range snap.Members() {
		if m.GetVoter() {
			n++
		}
	}
	return n
}

// managers prints no promotion, which would end the tasks that need a worker.
func managers(snap *store.Snapshot) weaknesses {
	missing := minVoters - voters(snap)
	return weakIf(missing > 0, fmt.Sprintf("the swarm has %s; join %s with the token, or promote workers that no service needs", count(voters(snap), "voting member"), count(missing, "more host")),
		fmt.Sprintf("ctl swarm token create --role manager --uses %d", missing))
}

// nodeFaults returns the critical faults of nodes. Clones have their own check, because they are a risk to security.
func nodeFaults(snap *store.Snapshot) (found weaknesses) {
	for n, f := range faultsOfNodes(snap) {
		if f.Severity == nodefault.Critical && f.Code != nodefault.Cloned {
			found = append(found, weakness(f.Node, f.Text, "ctl explain "+display.NodeRef(n))...)
		}
	}
	return found
}

func clones(snap *store.Snapshot) (found weaknesses) {
	for _, f := range faultsOfNodes(snap) {
		if f.Code == nodefault.Cloned {
			found = append(found, weakness(f.Node, f.Text+"; "+strings.Join(f.Notes(), "; "), f.Command)...)
		}
	}
	return found
}

func unsavedUnlockKey(snap *store.Snapshot) (found weaknesses) {
	for n, f := range faultsOfNodes(snap) {
		if f.Code == nodefault.UnlockKeyNotSaved {
			found = append(found, weakness(f.Node, f.Text, "ctl explain "+display.NodeRef(n))...)
		}
	}
	return found
}

// faultsOfNodes returns each fault with its node. It judges all nodes as workers, because no fault of a manager as such is critical.
func faultsOfNodes(snap *store.Snapshot) iter.Seq2[*modelv1.Node, nodefault.Fault] {
	swarm := display.FaultContext(snap)
	return func(yield func(*modelv1.Node, nodefault.Fault) bool) {
		for n := range snap.Nodes() {
			for _, f := range nodefault.Of(nodefault.Input{Node: n, Swarm: swarm}) {
				if !yield(n, f) {
					return
				}
			}
		}
	}
}

func floatingAddresses(snap *store.Snapshot, replaced floating.Replaced) (found weaknesses) {
	for _, a := range snap.Cluster().GetFloatingAddresses() {
		if detail := addressWeakness(snap, a, replaced); detail != "" {
			found = append(found, weakness(a.GetAddress(), detail, floatingspec.ExplainCommand(a.GetAddress()))...)
		}
	}
	return found
}

func addressWeakness(snap *store.Snapshot, a *modelv1.FloatingAddress, replaced floating.Replaced) string {
	switch holders, ready := replaced.Holders(snap, a.GetAddress()), slices.DeleteFunc(floating.ReadyCandidates(snap, a), replaced.Has); {
	case a.GetUnannounced():
	case len(holders) == 0:
		return "no ready node holds it"
	case len(holders) > 1:
		return "several nodes hold it: " + display.NodeNames(holders)
	case len(ready) == 1:
		return "its only ready candidate is " + display.NodeNames(ready)
	}
	return ""
}

func encryption(snap *store.Snapshot) weaknesses {
	c := snap.Cluster()
	switch {
	case c.GetSpec().GetNetworks().GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF:
		return nil
	case c.GetFips():
		return weakness(wholeSwarm, "FIPS mode does not allow WireGuard; encrypt the network between the hosts, and skip this check")
	}
	return weakness(wholeSwarm, "the encryption of networks is off", "ctl swarm update --data-path-encryption on")
}

// addressCheck finds a swarm below the floor, whose leader cannot turn the check on.
func addressCheck(snap *store.Snapshot) weaknesses {
	staysOff := !snap.Cluster().GetChecksAddresses() && snap.FeatureLevel() < featurelevel.Floor
	return weakIf(staysOff, fmt.Sprintf("the swarm is at feature level %d", snap.FeatureLevel()), "ctl swarm update --feature-level latest")
}

// dockerSockets leaves out the role discovery, which is made for such sockets. Only the user can edit the file of a daemon
// without harm to its other flags.
func dockerSockets(snap *store.Snapshot) (found weaknesses) {
	for n := range snap.Nodes() {
		var sockets []string
		for _, s := range n.GetDescription().GetDockerSockets() {
			if s.GetRole() != modelv1.UserRole_USER_ROLE_DISCOVERY {
				sockets = append(sockets, s.GetPath()+" has the role "+rpc.RoleName(s.GetRole()))
			}
		}
		if len(sockets) > 0 {
			detail := strings.Join(sockets, ", ") + "; on that node, change it to role=discovery"
			if snap.Cluster().GetSpec().GetAutolock() && n.GetRole() == modelv1.Role_ROLE_MANAGER {
				detail += "; after the restart, the manager needs its unlock key"
			}
			found = append(found, weakness(display.NodeName(n), detail, "vi /etc/default/skep", "systemctl restart skep")...)
		}
	}
	return found
}
