package schedule

import (
	"fmt"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A ClusterVolume is a volume of a task that a CSI driver attaches to its node.
type ClusterVolume struct {
	ID           id.ID
	Name, Driver string
	// Topology has the parts of the storage system that reach the volume. Empty allows any node.
	Topology []*modelv1.Topology
	// Node is the only node for the task, because the service User needs the volume there. Zero allows any node.
	Node id.ID
	User string
	// AttachedTo is a node that must release the volume before another one gets it, or zero. The release needs the node's
	// plugin too, so a fault of that plugin does not exclude the node.
	AttachedTo id.ID
}

// A NodeStorage contains the CSI drivers and the cluster volumes of one node.
type NodeStorage struct {
	// Plugins has the node plugins that work, by driver.
	Plugins map[string]*modelv1.CSINode
	// Volumes has the driver of each volume that is attached to the node, or that one of its tasks needs.
	Volumes map[id.ID]string
}

// Storage contains the requirements that come from the cluster volumes of a task. The zero value has none.
type Storage struct {
	Volumes []ClusterVolume
	// Obstacle is the reason why no node can get one of the volumes now, or "".
	Obstacle string
	// Nodes has the storage of each node. The caller adds the volumes of the tasks that it has placed.
	Nodes map[id.ID]NodeStorage
}

var (
	obstacleFilter = &filter{
		cause:   VolumeUnavailable,
		refuses: func(_ *nodeLoad, g *Group) bool { return g.Storage.Obstacle != "" },
		words: func(g *Group, refused []*nodeLoad) string {
			wait := "must wait, because " + g.Storage.Obstacle
			return count(len(refused), wait, wait)
		},
	}
	otherUserFilter = storageFilter(VolumeInUse, func(_ *Storage, v ClusterVolume, node id.ID) string {
		if v.Node.IsZero() || v.Node == node {
			return ""
		}
		return "cannot get volume " + v.Name
	})
	driverFilter = storageFilter(NoDriver, func(s *Storage, v ClusterVolume, node id.ID) string {
		if v.AttachedTo == node || s.Nodes[node].Plugins[v.Driver] != nil {
			return ""
		}
		return "has no working node plugin of driver " + v.Driver
	})
	topologyFilter = storageFilter(OtherTopology, func(s *Storage, v ClusterVolume, node id.ID) string {
		if v.AttachedTo == node || volumespec.InTopology(s.Nodes[node].Plugins[v.Driver], v.Topology) {
			return ""
		}
		return "has a topology that does not reach volume " + v.Name
	})
	// The tasks of a group have the same volumes, so their placement does not change the result of attachmentLimit.
	attachmentLimit = storageFilter(VolumeLimit, (*Storage).exceededLimit)
)

// storageFilter returns a filter that refuses a node if refusal returns a text for one of the cluster volumes.
func storageFilter(cause Cause, refusal func(s *Storage, v ClusterVolume, node id.ID) string) *filter {
	first := func(l *nodeLoad, g *Group) string {
		for _, v := range g.Storage.Volumes {
			if text := refusal(&g.Storage, v, l.ID); text != "" {
				return text
			}
		}
		return ""
	}
	return &filter{
		cause:   cause,
		refuses: func(l *nodeLoad, g *Group) bool { return len(g.Storage.Volumes) > 0 && first(l, g) != "" },
		words: func(g *Group, refused []*nodeLoad) string {
			return countEach(refused, func(l *nodeLoad) string { return first(l, g) }, func(text string) (one, many string) {
				return text, strings.Replace(text, "has ", "have ", 1)
			})
		},
	}
}

// exceededLimit describes the limit that keeps v from a node that also gets the other volumes, or returns "".
func (s *Storage) exceededLimit(v ClusterVolume, node id.ID) string {
	n := s.Nodes[node]
	if n.Volumes[v.ID] != "" {
		return ""
	}
	total, byDriver := len(n.Volumes), make(map[string]int64)
	for _, driver := range n.Volumes {
		byDriver[driver]++
	}
	for _, added := range s.Volumes {
		if n.Volumes[added.ID] == "" {
			total++
			byDriver[added.Driver]++
		}
	}
	if limit := n.Plugins[v.Driver].GetMaxVolumes(); limit > 0 && byDriver[v.Driver] > limit {
		return fmt.Sprintf("would exceed the limit of %d for volumes of driver %s", limit, v.Driver)
	}
	if total > volumespec.MaxNodeAttachments {
		return fmt.Sprintf("would exceed the limit of %d for cluster volumes", volumespec.MaxNodeAttachments)
	}
	return ""
}

// storageReason explains why a task with cluster volumes gets no node, for example "volume data is in use by service db
// on dev02, which is paused". It is empty if the volumes leave a choice of nodes.
func (g *Group) storageReason(refused []*nodeLoad) string {
	var parts []string
	for _, v := range g.Storage.Volumes {
		if node := nodeWith(refused, v.Node); node != nil {
			why := strings.TrimPrefix(node.refusal.words(g, []*nodeLoad{node}), "1 ")
			parts = append(parts, fmt.Sprintf("volume %s is in use by service %s on %s, which %s", v.Name, v.User, node.name(), why))
		}
	}
	return strings.Join(parts[:min(len(parts), maxCauses)], "; ")
}
