package control

import (
	"context"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// modePasses reports whether want is empty or contains the mode of the service.
func modePasses(spec *modelv1.ServiceSpec, want []string) bool {
	return oneOf(servicemode.Name(spec), want)
}

// taskFilter is a Filter with its references resolved to ids.
type taskFilter struct {
	*controlv1.Filter
	services, nodes, networks []id.ID
}

// resolve looks up the services, nodes and networks in f. It returns an error for an unknown one,
// because an empty list would hide the mistake.
func (s *Server) resolve(ctx context.Context, snap *store.Snapshot, f *controlv1.Filter) (taskFilter, error) {
	out := taskFilter{Filter: f}
	for _, ref := range f.GetServices() {
		svc, err := lookup.Service(snap, ref)
		if err != nil {
			return out, err
		}
		out.services = append(out.services, id.Of(svc.GetId()))
	}
	for _, ref := range f.GetNodes() {
		n, err := lookup.Node(ctx, snap, s.cfg.Self, ref)
		if err != nil {
			return out, err
		}
		out.nodes = append(out.nodes, id.Of(n.GetId()))
	}
	var err error
	out.networks, err = networkIDs(snap, f)
	return out, err
}

// passes reports whether the task matches the filter; v is its view.
func (f taskFilter) passes(snap *store.Snapshot, t *store.Task, v *controlv1.TaskView) bool {
	return oneOf(t.Service, f.services) && oneOf(t.Node, f.nodes) && hasAddressIn(t, f.networks) &&
		lookup.IDPasses(t.ID, f.GetIds()) && oneOf(displayedState(snap, t), f.GetDesired()) &&
		lookup.NamePasses(f.GetNames(), taskName(v)) &&
		(len(f.GetLabels()) == 0 || lookup.LabelsPass(containerLabels(snap, t), f.GetLabels()))
}

func containerLabels(snap *store.Snapshot, t *store.Task) map[string]string {
	return snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetLabels()
}
