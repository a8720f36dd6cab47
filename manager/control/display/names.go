// Package display derives what the control API shows and the state does not store: the names of objects for people, and
// the view of a task with its reason and its unknown state. Each function takes stored objects or a snapshot.
//
// Package lookup finds the objects. Package control removes what a role may not see.
//
// Invariant: lists, errors and explanations use these functions, so they show an object in the same way.
package display

import (
	"fmt"
	"slices"
	"strings"
	"time"

	units "github.com/docker/go-units"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// MaxNames limits the objects that an error or an explanation lists. The text marks that there are more.
const MaxNames = 8

// MaxText limits a text that a node or a user wrote, in bytes. The rest is cut off.
const MaxText = 1 << 10

// NodeName returns the name, the host name or the id of a node. A node chooses its host name, so commands use NodeRef.
func NodeName(n *modelv1.Node) string {
	switch {
	case n.GetSpec().GetName() != "":
		return n.GetSpec().GetName()
	case n.GetDescription().GetHostname() != "":
		return n.GetDescription().GetHostname()
	}
	return id.Of(n.GetId()).String()
}

// NodeNames returns the names of nodes, separated by commas.
func NodeNames(nodes []*modelv1.Node) string {
	var names []string
	for _, n := range nodes {
		names = append(names, NodeName(n))
	}
	return strings.Join(names, ", ")
}

// SomeNodeNames is like NodeNames, but names only the first nodes, and counts the others.
func SomeNodeNames(nodes []*modelv1.Node) string {
	if more := len(nodes) - MaxNames; more > 0 {
		return fmt.Sprintf("%s and %d more", NodeNames(nodes[:MaxNames]), more)
	}
	return NodeNames(nodes)
}

// NodeRef returns what names a node in a command to copy.
func NodeRef(n *modelv1.Node) string { return shell.NodeRef(NodeName(n), id.Of(n.GetId()).String()) }

// NodeRefOf is NodeRef for a node that may have been removed.
func NodeRefOf(snap *store.Snapshot, x id.ID) string {
	return shell.NodeRef(NodeNameOf(snap, x), x.String())
}

// NodeNameOf returns the name of a node, or the beginning of its id if the node was removed.
func NodeNameOf(snap *store.Snapshot, x id.ID) string {
	n := snap.Node(x)
	if n == nil {
		return x.Short()
	}
	return NodeName(n)
}

// TaskName returns "service.slot", or "service.node" with the name of the node.
func TaskName(snap *store.Snapshot, t *store.Task) string {
	name := snap.Service(t.Service).GetSpec().GetName()
	if t.Slot != 0 {
		return fmt.Sprintf("%s.%d", name, t.Slot)
	}
	return name + "." + NodeNameOf(snap, t.Node)
}

// TaskNames returns the names of the first MaxNames tasks.
func TaskNames(snap *store.Snapshot, tasks []*store.Task) string {
	var names []string
	for _, t := range tasks[:min(len(tasks), MaxNames)] {
		names = append(names, TaskName(snap, t))
	}
	if len(tasks) > MaxNames {
		names = append(names, "…")
	}
	return strings.Join(names, ", ")
}

// maxNamedUsers limits the services that a refusal names.
const maxNamedUsers = 5

// ServiceNames formats the names of services, the first ones only if there are many.
func ServiceNames(names []string) string {
	if len(names) == 1 {
		return "service " + names[0]
	}
	slices.Sort(names)
	text := "services " + strings.Join(names[:min(len(names), maxNamedUsers)], ", ")
	if more := len(names) - maxNamedUsers; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// Duration returns "3 minutes". A negative duration counts as 0.
func Duration(d time.Duration) string {
	return strings.ToLower(units.HumanDuration(max(0, d)))
}

// Membership returns the membership for display. A node that waits for approval of its
// next certificate counts as pending.
func Membership(n *modelv1.Node) modelv1.Membership {
	if w := n.GetWait(); w != nil && w.GetVerdict() == modelv1.RenewalWait_VERDICT_UNSPECIFIED {
		return modelv1.Membership_MEMBERSHIP_PENDING
	}
	return n.GetMembership()
}
