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

// RemovedTCPPorts returns the TCP ports of all nodes that a service has in old, which can be nil, and not in s. It leaves out host
// ports, because their connections end with their task.
func (s *State) RemovedTCPPorts(old *State) (removed []uint16) {
	if old == nil {
		return nil
	}
	Compare(old.Services, s.Services, func(x id.ID, was, _ *Service) {
		if was == nil || len(was.Ports) == 0 {
			return
		}
		kept := map[NodePort]bool{}
		for _, p := range s.Services.Get(x).Ports {
			kept[p.NodePort] = true
		}
		for _, p := range was.Ports {
			if p.Protocol == "tcp" && !kept[p.NodePort] {
				removed = append(removed, p.Number)
			}
		}
	})
	return removed
}
