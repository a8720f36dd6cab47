package control

import (
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkPortBackends returns an error if a change from old to spec takes a service above maxPortBackends, or further above
// it. A global service gets there when nodes join. old is nil for a new service.
func checkPortBackends(snap *store.Snapshot, old, spec *modelv1.ServiceSpec) error {
	if len(spec.GetPorts()) <= portspec.FewPorts {
		return nil
	}
	tasks := mostTasks(snap, spec)
	fault := portspec.BackendsFault(spec, tasks)
	if fault == "" || len(spec.GetPorts()) <= len(old.GetPorts()) && tasks <= mostTasks(snap, old) {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: %s", spec.GetName(), fault), portspec.ManyPortsHint)
}

// mostTasks returns how many tasks of a service run at the same time. For a global one, it counts all nodes.
func mostTasks(snap *store.Snapshot, spec *modelv1.ServiceSpec) (n uint64) {
	if spec.GetGlobal() == nil && spec.GetGlobalJob() == nil {
		return portspec.FixedTasks(spec)
	}
	for range snap.Nodes() {
		n++
	}
	return n
}
