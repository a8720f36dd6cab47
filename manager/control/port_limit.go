package control

import (
	"fmt"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The managers refuse a service above these limits.
const (
	// maxServicePorts limits the published ports of a service. Each is a claim, and an update that replaces all of them
	// must fit into the 5,000 operations of a log entry.
	maxServicePorts = 2400
	// maxHostPorts limits those in mode host. They are sent with each task, and compared with those of the other tasks of
	// its node.
	maxHostPorts = 500
	// maxPortBackends limits the ports of every node times the tasks of a service, because each node has a rule for each
	// pair. It applies to services with more than fewPorts of them.
	maxPortBackends = 24_000
	fewPorts        = 200
)

// manyPortsHint is the way to use any number of ports.
const manyPortsHint = "publish none, and use the network of the hosts: --network host, or network_mode: host in a stack file"

// portCountFault returns why a service has too many ports, or "". A stack file shows only the text of an error, so it
// contains the next step.
func portCountFault(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) string {
	switch host := len(tpl.GetHostPorts()); {
	case len(spec.GetPorts())+host > maxServicePorts:
		return fmt.Sprintf("%d published ports: at most %d; for more, %s", len(spec.GetPorts())+host, maxServicePorts, manyPortsHint)
	case host > maxHostPorts:
		return fmt.Sprintf("%d published ports in mode host: at most %d; for more, %s", host, maxHostPorts, manyPortsHint)
	}
	return ""
}

// checkPortBackends returns an error if a change from old to spec takes a service above maxPortBackends, or further above
// it. A global service gets there when nodes join. old is nil for a new service.
func checkPortBackends(snap *store.Snapshot, old, spec *modelv1.ServiceSpec) error {
	if len(spec.GetPorts()) <= fewPorts {
		return nil
	}
	tasks := mostTasks(snap, spec)
	fault := portBackendsFault(spec, tasks)
	if fault == "" || len(spec.GetPorts()) <= len(old.GetPorts()) && tasks <= mostTasks(snap, old) {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: %s", spec.GetName(), fault), manyPortsHint)
}

// portBackendsFault returns why a service cannot have this number of tasks with its ports, or "".
func portBackendsFault(spec *modelv1.ServiceSpec, tasks uint64) string {
	ports := uint64(len(spec.GetPorts()))
	if ports <= fewPorts || ports > maxServicePorts || tasks <= maxPortBackends/ports { // portCountFault names too many ports
		return ""
	}
	return fmt.Sprintf("%d published ports can lead to at most %d tasks, and it can have %d", ports, maxPortBackends/ports, tasks)
}

// fixedTasks returns how many tasks of a service run at the same time, or 0 if that depends on the nodes.
func fixedTasks(spec *modelv1.ServiceSpec) uint64 {
	return spec.GetReplicated().GetReplicas() + spec.GetReplicatedJob().GetMaxConcurrent()
}

// mostTasks returns how many tasks of a service run at the same time. For a global one, it counts all nodes.
func mostTasks(snap *store.Snapshot, spec *modelv1.ServiceSpec) (n uint64) {
	if spec.GetGlobal() == nil && spec.GetGlobalJob() == nil {
		return fixedTasks(spec)
	}
	for range snap.Nodes() {
		n++
	}
	return n
}
