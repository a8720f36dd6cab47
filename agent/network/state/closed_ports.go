package state

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// AdmitsMore reports whether this node can lead a new connection to a task of a service although allowed excludes the port or the client.
func (s *State) AdmitsMore(allowed *dispatchv1.ServicePorts) bool {
	service := id.Of(allowed.GetService())
	svc := s.Services.Get(service).source
	onAllNodes := portspec.Closes(slices.Concat(svc.GetPorts(), svc.GetLimitedPorts()), allowed.GetPorts())
	return slices.ContainsFunc(s.Tasks, func(r Row[Task]) bool {
		t := r.Value
		if t.Service != service || t.Stopping && !t.Ready {
			return false
		}
		hostPorts := slices.Concat(t.source.GetHostPorts(), t.source.GetLimitedHostPorts())
		if !s.IsLocal(*t) {
			hostPorts = nil
		}
		for _, f := range t.source.GetFloatingPorts() {
			hostPorts = slices.Concat(hostPorts, f.GetPorts(), f.GetLimitedPorts())
		}
		return onAllNodes || portspec.Closes(hostPorts, allowed.GetHostPorts())
	})
}
