package check

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
)

// maxNames limits the nodes or tasks that one sentence names. It counts the others.
const maxNames = 5

const (
	uncheckedZone    = "whether firewalld lets containers reach the outside: the zone of the link " + plan.HostLink + " decides that"
	uncheckedSlow    = "the settings of firewalld: it has not answered in time"
	uncheckedOutside = `the way from this host to the address, and single rules of other firewalls: try a connection with "ctl exec"`
	uncheckedIPv6    = "whether packets over IPv6 arrive at other nodes: the pings use IPv4"
)

// uncheckedOfNode returns what the check of the whole node has not examined.
func (i *Inspection) uncheckedOfNode() (parts []string) {
	examined := map[overlay.Number]bool{}
	for x := range i.pinged {
		examined[i.state.Tasks.Get(x).Node] = true
	}
	for _, f := range i.faults {
		examined[f.node] = examined[f.node] || !f.outside && !f.ipv6
	}
	var nodes []string
	for _, n := range slices.Sorted(maps.Keys(i.state.Peers)) {
		if i.want.Connects(n) && !examined[n] {
			nodes = append(nodes, i.state.NodeName(n))
		}
	}
	if len(nodes) > 0 && !examined[0] && !examined[otherNodes] { // otherwise a fault of this host is the reason
		parts = append(parts, fmt.Sprintf("whether packets arrive at %s: a ping needs a running container on both nodes, in a network that is not isolated", someOf(nodes)))
	}
	if len(i.want.Tunnels) > 0 && len(i.state.IPv6Subnets()) > 0 {
		parts = append(parts, uncheckedIPv6)
	}
	parts = append(parts, i.uncheckedOfFirewalld()...)
	return append(parts, uncheckedRules(i.have.Firewalls, i.servesPorts())...)
}

// uncheckedOfConnection returns what the check of a connection without a fault has not examined. The comparison with the
// kernel covers the whole way to the tasks of this node.
func (i *Inspection) uncheckedOfConnection() (parts []string) {
	d := i.destination
	if i.leadsOutOfSwarm() {
		return append(i.uncheckedOfFirewalld(), uncheckedOutside)
	}
	var tasks []string
	leavesNode := false
	for _, x := range readyTasks(i.state, d) {
		if i.state.IsLocal(i.state.Tasks.Get(x)) {
			continue
		}
		if leavesNode = true; !i.pinged[x] {
			tasks = append(tasks, taskName(i.state, x))
		}
	}
	if slices.Sort(tasks); len(tasks) > 0 {
		parts = append(parts, fmt.Sprintf("whether packets arrive at %s: pings go to at most %d tasks, and only within a network that is not isolated", someOf(tasks), maxProbes))
	}
	if d.ipv6 && leavesNode {
		parts = append(parts, uncheckedIPv6)
	}
	return parts
}

// leadsOutOfSwarm reports whether the check concerns a connection to another machine.
func (i *Inspection) leadsOutOfSwarm() bool {
	return i.destination.outside && len(i.destination.tasks) == 0
}

func (i *Inspection) uncheckedOfFirewalld() []string {
	switch {
	case i.firewalld.IsSlow:
		return []string{uncheckedSlow}
	case i.firewalld.ChosenZone != "":
		return []string{uncheckedZone}
	}
	return nil
}

// someOf lists at most maxNames names.
func someOf(names []string) string {
	if len(names) > maxNames {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), len(names)-maxNames)
	}
	return strings.Join(names, ", ")
}
