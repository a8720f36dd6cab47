package clustervolume

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ControllerService returns the service whose target revision declares the controller plugin of a driver, or nil. A service
// that is being removed does not count.
func ControllerService(snap *store.Snapshot, driver string) *modelv1.Service {
	return serviceOf(snap, driver, (*modelv1.ContainerSpec).GetCsiController)
}

// NodeService is [ControllerService] for the node plugin.
func NodeService(snap *store.Snapshot, driver string) *modelv1.Service {
	return serviceOf(snap, driver, (*modelv1.ContainerSpec).GetCsiNode)
}

func serviceOf(snap *store.Snapshot, driver string, role func(*modelv1.ContainerSpec) string) *modelv1.Service {
	if driver == "" {
		return nil
	}
	for svc := range snap.Services() {
		if !svc.GetRemoving() && role(containerOf(snap, id.Of(svc.GetId()), svc.GetTarget())) == driver {
			return svc
		}
	}
	return nil
}

// Controllers returns the tasks that the leader may call for a driver: the running tasks of its [ControllerService] on ready
// nodes, by slot and age. The description of a node has no part in that, so a worker cannot attract calls with secrets.
func Controllers(snap *store.Snapshot, driver string) (tasks []*store.Task) {
	for t := range snap.TasksByService(id.Of(ControllerService(snap, driver).GetId())) {
		runs := t.Available() && isReady(snap.Node(t.Node))
		if runs && containerOf(snap, t.Service, t.Revision).GetCsiController() == driver {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// awaitedPlugins returns the ready nodes that are meant to run the node plugin of a driver, and have no answer from it.
func awaitedPlugins(snap *store.Snapshot, driver string) (nodes []id.ID) {
	for t := range snap.TasksByService(id.Of(NodeService(snap, driver).GetId())) {
		n := snap.Node(t.Node)
		if t.Desired <= taskstate.Running && isReady(n) && volumespec.NodePlugin(n.GetDescription(), driver).GetNodeId() == "" {
			nodes = append(nodes, t.Node)
		}
	}
	slices.SortFunc(nodes, id.Compare)
	return slices.Compact(nodes)
}

// NameInDriver returns the name under which the driver creates a volume. A later volume with the same name in the swarm has
// another one, so it never gets the old data.
func NameInDriver(v *modelv1.ClusterVolume) string { return "skep-" + id.Of(v.GetId()).String() }

// IsLost reports whether a node is down, or was removed so that n is nil.
func IsLost(n *modelv1.Node) bool {
	return n == nil || n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN
}

func isReady(n *modelv1.Node) bool {
	return n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY
}

func containerOf(snap *store.Snapshot, service id.ID, revision uint64) *modelv1.ContainerSpec {
	return snap.Revision(service, revision).GetTemplate().GetContainer()
}
