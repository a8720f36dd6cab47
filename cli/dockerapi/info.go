package dockerapi

import (
	"cmp"
	"context"
	"net/http"
	"runtime"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/version"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// product is the name by which clients know the server.
const product = "Skep"

func serverName() string { return product + "/" + version.Version + " (linux)" }

// engineVersion returns the version of Docker that has the newest version of the API, followed by that of Skep. Clients compare it
// with versions of Docker to decide what they can use.
// A semantic version has only one "+".
func engineVersion(own string) string { return "28.2.0+skep." + strings.ReplaceAll(own, "+", ".") }

// version returns the versions of this server. It has no components: the docker command prints
// only those if there are any.
func (s *Server) version(*http.Request) (response, error) {
	return response{body: system.VersionResponse{
		Platform: system.PlatformInfo{Name: product}, Version: engineVersion(version.Version),
		APIVersion: apiVersion(newestMinor), MinAPIVersion: apiVersion(oldestMinor),
		Os: "linux", Arch: runtime.GOARCH, GoVersion: runtime.Version(),
	}}, nil
}

// info returns the swarm, and the manager that answers. A node whose manager cannot answer describes itself, with the reason.
func (s *Server) info(r *http.Request) (response, error) {
	own, err := s.ownInfo(r.Context())
	inventory, isWorker := s.inventory()
	switch {
	case err != nil:
		return response{}, err
	case own == nil:
		return s.managerInfo(r)
	case inventory != nil && (isWorker || !s.permits(rpcv1.Need_NEED_VIEW)):
		return infoWithContainers(own, inventory, isWorker)
	case own.GetState() != localv1.State_STATE_ACTIVE || own.GetRole() != modelv1.Role_ROLE_MANAGER:
		return response{body: nodeInfo(own)}, nil
	}
	resp, err := s.managerInfo(r)
	if err == nil || statusOf(err) != http.StatusServiceUnavailable {
		return resp, err
	}
	info := nodeInfo(own)
	info.Swarm.Error = err.Error()
	return response{body: info}, nil
}

// ownInfo returns the state of the node on which the server runs, or nil if it runs on none.
func (s *Server) ownInfo(ctx context.Context) (*localv1.InfoResponse, error) {
	switch {
	case s.own != nil:
		return s.own.Info(), nil
	case s.local != nil:
		return s.local.Info(ctx, &localv1.InfoRequest{})
	}
	return nil, nil
}

// infoWithContainers describes a node and counts its containers. It has nothing about the swarm that the role discovery may not see.
func infoWithContainers(own *localv1.InfoResponse, inventory Inventory, isWorker bool) (response, error) {
	all, err := inventory.Tasks()
	info := nodeInfo(own)
	info.Swarm.ControlAvailable = !isWorker
	info.Containers, info.ContainersRunning = len(all), 0
	for _, v := range all {
		info.ContainersRunning += runs(v)
	}
	info.ContainersStopped = info.Containers - info.ContainersRunning
	return response{body: info}, err
}

func (s *Server) managerInfo(r *http.Request) (response, error) {
	cluster, err := s.api.GetCluster(r.Context(), &controlv1.GetClusterRequest{})
	if err != nil {
		return response{}, err
	}
	self, err := s.node(r.Context(), "self")
	if err != nil {
		return response{}, err
	}
	tasks, err := s.tasks(r.Context(), &controlv1.Filter{Nodes: []string{idText(self.GetNode().GetNode().GetId())}})
	if err != nil {
		return response{}, err
	}
	return response{body: dockerInfo(cluster, self.GetNode().GetNode(), tasks)}, nil
}

// drivers are the drivers of every node. Docker lists its own as plugins too, and Portainer's pages need them.
var drivers = system.PluginsInfo{Log: []string{"journald", "json-file", "local"}, Network: []string{"host", networkDriver}, Volume: []string{"local"}}

// nodePlugins returns the drivers as the description of a node has them.
func nodePlugins() (out []swarm.PluginDescription) {
	add := func(kind string, names []string) {
		for _, name := range names {
			out = append(out, swarm.PluginDescription{Type: kind, Name: name})
		}
	}
	add("Log", drivers.Log)
	add("Network", drivers.Network)
	add("Volume", drivers.Volume)
	return out
}

func dockerInfo(cluster *controlv1.GetClusterResponse, self *modelv1.Node, tasks []*controlv1.TaskView) system.Info {
	d := self.GetDescription()
	info := system.Info{
		ID: idText(self.GetId()), Name: cmp.Or(self.GetSpec().GetName(), d.GetHostname()), ServerVersion: engineVersion(d.GetVersion()),
		OSType: "linux", OperatingSystem: d.GetOs(), Architecture: d.GetArchitecture(),
		NCPU: int(d.GetResources().GetNanoCpus() / 1e9), MemTotal: d.GetResources().GetMemoryBytes(),
		SystemTime: time.Now().UTC().Format(time.RFC3339Nano), LoggingDriver: "local", DefaultRuntime: "runc",
		// The agent sets these limits on every host. Clients warn of those that are missing.
		MemoryLimit: true, SwapLimit: true, CPUCfsPeriod: true, CPUCfsQuota: true, CPUShares: true, CPUSet: true, PidsLimit: true,
		OomKillDisable: true, IPv4Forwarding: true,
		Plugins: drivers, Swarm: dockerSwarmInfo(cluster, self),
	}
	for _, t := range tasks {
		switch state := t.GetTask().GetStatus().GetState(); {
		case state == taskstate.Running:
			info.ContainersRunning++
		case taskstate.Terminal(state):
			info.ContainersStopped++
		}
	}
	info.Containers = info.ContainersRunning + info.ContainersStopped
	return info
}

func dockerSwarmInfo(cluster *controlv1.GetClusterResponse, self *modelv1.Node) swarm.Info {
	info := swarm.Info{
		NodeID: idText(self.GetId()), NodeAddr: nodeAddress(self), LocalNodeState: swarm.LocalNodeStateActive, ControlAvailable: true,
		Nodes: int(cluster.GetNodes()), Managers: int(cluster.GetManagers()), Cluster: dockerCluster(cluster.GetCluster()),
		RemoteManagers: []swarm.Peer{},
	}
	for _, address := range cluster.GetManagerAddresses() {
		info.RemoteManagers = append(info.RemoteManagers, swarm.Peer{Addr: address})
	}
	return info
}
