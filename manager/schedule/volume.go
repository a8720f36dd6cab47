package schedule

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Volume is a volume with the data of a task: the task runs only on the node with the data.
type Volume struct {
	// ID is zero for a volume without a pin, of which each node can have a copy.
	ID   id.ID
	Name string
	// Labels are those of a volume that the task will create.
	Labels map[string]string
	// Node is the node with the data. It is zero for a volume that the task will create.
	Node id.ID
	// Used is true if the node must have the data.
	Used bool
	// Removing is true if the volume is being deleted.
	Removing bool
	// Older is true if the node has older data than the managers last saw.
	Older bool
}

// VolumeOf returns the properties of v that placement needs.
func VolumeOf(v *modelv1.Volume) Volume {
	x, _ := id.FromBytes(v.GetId()) // the store accepts only valid ids
	node, _ := id.FromBytes(v.GetNode())
	return Volume{ID: x, Name: v.GetName(), Node: node, Used: v.GetUsed(), Removing: v.GetRemoving(), Older: v.GetOlder()}
}

// volumeFilter keeps a task on the node with the data of its pinned volumes.
var volumeFilter = &filter{
	cause:   OtherVolume,
	refuses: func(s *nodeLoad, g *Group) bool { return g.volumeRefusal(&s.Node) != "" },
	words: func(g *Group, refused []*nodeLoad) string {
		return countEach(refused, func(s *nodeLoad) string { return g.volumeRefusal(&s.Node) }, func(text string) (one, many string) {
			return text, strings.Replace(text, "has ", "have ", 1)
		})
	},
}

// volumeRefusal returns why the pinned volumes of the group do not allow a task on n, or "".
func (g *Group) volumeRefusal(n *Node) string {
	for _, v := range g.Volumes {
		found := n.Volumes[v.Name]
		switch {
		case v.Removing:
			return "cannot get volume " + v.Name
		case !v.Node.IsZero() && v.Node != n.ID:
			return "has no volume " + v.Name
		case v.Used && found != v.ID:
			return "has lost the data of volume " + v.Name
		case v.Older:
			return "has returned to older data of volume " + v.Name
		case !v.ID.IsZero() && !found.IsZero() && found != v.ID:
			return "has data of an earlier volume " + v.Name
		}
	}
	return ""
}

// pinReason explains why a task with pinned volumes gets no node, for example "volume db is on dev02,
// which is down". It is empty if the nodes of the volumes are not the cause. refused has the nodes with
// their refusals.
func (g *Group) pinReason(refused []*nodeLoad) string {
	var parts []string
	for _, v := range g.Volumes {
		switch node := nodeWith(refused, v.Node); {
		case v.Removing:
			return "volume " + v.Name + " is being removed"
		case v.Node.IsZero():
		case node == nil:
			parts = append(parts, phrase.VolumeOn(v.Name, "node "+v.Node.Short())+", which was removed from the swarm")
		default:
			part := phrase.VolumeOn(v.Name, node.name())
			if why := strings.TrimPrefix(node.refusal.words(g, []*nodeLoad{node}), "1 "); why != "" {
				part += ", which " + why
			}
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, "; ")
}

// nodeWith returns the node with the id, or nil.
func nodeWith(nodes []*nodeLoad, x id.ID) *nodeLoad {
	for _, l := range nodes {
		if l.ID == x {
			return l
		}
	}
	return nil
}

// toleratesCondition reports whether n gets a task of the group despite its condition, because it has the data. The task
// can wait for the node instead, so it tries only if disk space is short.
func (g *Group) toleratesCondition(n *Node) bool {
	hasData := slices.ContainsFunc(g.Volumes, func(v Volume) bool { return v.Node == n.ID })
	onlyNode := hasData || g.NeededOn[n.ID]
	return onlyNode && n.Condition == modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE
}
