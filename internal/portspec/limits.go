package portspec

import (
	"fmt"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The managers refuse a service above these limits.
const (
	// MaxServicePorts limits the published ports of a service. Each is a claim, and an update that replaces all of them
	// must fit into the 5,000 operations of a log entry.
	MaxServicePorts = 2400
	// MaxHostPorts limits those in mode host. They are sent with each task, and compared with those of the other tasks of
	// its node.
	MaxHostPorts = 500
	// maxPortBackends limits the ports of every node times the tasks of a service, because each node has a rule for each
	// pair. It applies to services with more than FewPorts of them.
	maxPortBackends = 24_000
	FewPorts        = 200
	// MaxPortClients limits the addresses and ranges in "from" of one port, and maxServiceClients those of all ports of a
	// service. Each is an element in the rules of every node.
	MaxPortClients    = 100
	maxServiceClients = 2400
)

// ManyPortsHint is the way to use any number of ports.
const ManyPortsHint = "publish none, and use the network of the hosts: --network host, or network_mode: host in a stack file"

// portCountFault returns why a service has too many ports, or "". A stack file shows only the text of an error, so it
// contains the next step.
func portCountFault(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) string {
	switch host := len(tpl.GetHostPorts()); {
	case len(spec.GetPorts())+host > MaxServicePorts:
		return fmt.Sprintf("%d published ports: at most %d; for more, %s", len(spec.GetPorts())+host, MaxServicePorts, ManyPortsHint)
	case host > MaxHostPorts:
		return fmt.Sprintf("%d published ports in mode host: at most %d; for more, %s", host, MaxHostPorts, ManyPortsHint)
	}
	clients := 0
	for _, p := range All(spec, tpl) {
		clients += len(p.GetFrom())
	}
	if clients > maxServiceClients {
		return fmt.Sprintf("its ports have %d addresses and ranges in from together: at most %d; use larger ranges or fewer ports", clients, maxServiceClients)
	}
	return ""
}

// BackendsFault returns why a service cannot have this number of tasks with its ports, or "".
func BackendsFault(spec *modelv1.ServiceSpec, tasks uint64) string {
	ports := uint64(len(spec.GetPorts()))
	if ports <= FewPorts || ports > MaxServicePorts || tasks <= maxPortBackends/ports { // portCountFault names too many ports
		return ""
	}
	return fmt.Sprintf("%d published ports can lead to at most %d tasks, and it can have %d", ports, maxPortBackends/ports, tasks)
}

// FixedTasks returns how many tasks of a service run at the same time, or 0 if that depends on the nodes.
func FixedTasks(spec *modelv1.ServiceSpec) uint64 {
	return spec.GetReplicated().GetReplicas() + spec.GetReplicatedJob().GetMaxConcurrent()
}
