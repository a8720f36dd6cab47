package node

import (
	"context"
	"path/filepath"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/workload"
	"github.com/skep-project/skep/internal/id"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

func (n *Node) identitiesConfig() workload.Config {
	cfg := workload.Config{Dir: filepath.Join(n.cfg.RunDir, "identity"), Log: n.cfg.Log}
	if e := n.cfg.Environment; e != nil {
		cfg.Listen = e.ListenUnix
	}
	return cfg
}

// anyIdentities returns the keeper of the current membership. Without one, it returns a new one, which only deletes the
// certificates of removed containers.
func (n *Node) anyIdentities() *workload.Keeper {
	if _, mem, _ := n.get(); mem != nil && mem.identities != nil {
		return mem.identities
	}
	return workload.New(n.identitiesConfig())
}

// newIdentities returns the keeper of the certificates of tasks. It needs the runtime and the agent only when it runs.
func (mem *member) newIdentities() *workload.Keeper {
	cfg := mem.node.identitiesConfig()
	cfg.Node, cfg.Sign, cfg.Container = mem.identity.Node, mem.signForTask, func(task id.ID) exec.Controller {
		return mem.runtime.Task(exec.Spec{Cluster: mem.identity.Cluster, Node: mem.identity.Node, Task: task})
	}
	cfg.Managers = mem.managerAddresses
	return workload.New(cfg)
}

func (mem *member) managerAddresses() (addresses []string) {
	for _, m := range mem.managers().GetManagers() {
		addresses = append(addresses, m.GetAddress())
	}
	return addresses
}

func (mem *member) signForTask(ctx context.Context, req *workloadv1.SignRequest) (*workloadv1.SignResponse, error) {
	conn, err := mem.agent.ManagerConn()
	if err != nil {
		return nil, err
	}
	return workloadv1.NewWorkloadsClient(conn).Sign(ctx, req)
}
