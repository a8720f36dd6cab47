package state

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A FloatingPort is a host port of tasks at one floating address.
type FloatingPort struct {
	Address netip.Addr
	NodePort
}

// A FloatingBackend is a task that can get the connections to a FloatingPort. The task may not be ready.
type FloatingBackend struct {
	ID   id.ID
	Task *Task
	// To is the address and port of its container.
	To netip.AddrPort
}

// FloatingPorts returns the host ports that the managers have decided on, with their tasks on all nodes. A port without a task is
// closed at that address. The result omits the ports that every node publishes. At a port that it omits, a floating address is like
// any other address of this node.
func (s *State) FloatingPorts() map[FloatingPort][]FloatingBackend {
	if len(s.Floating) == 0 {
		return nil
	}
	all := map[FloatingPort][]FloatingBackend{}
	for x, t := range s.Grouped() {
		for address, ports := range t.FloatingPorts {
			if _, serves := s.Floating[address]; !serves || !t.Published.IsValid() {
				continue
			}
			for _, p := range ports {
				at := FloatingPort{address, p.NodePort}
				all[at] = append(all[at], FloatingBackend{x, t, netip.AddrPortFrom(t.Published, p.Target)})
			}
		}
	}
	for _, t := range s.Grouped() {
		if s.IsLocal(*t) {
			s.closeOwnHostPorts(all, t)
		}
	}
	for _, svc := range s.Services.All() {
		for _, p := range svc.Ports {
			for address := range s.Floating {
				delete(all, FloatingPort{address, p.NodePort})
			}
		}
	}
	return all
}

// closeOwnHostPorts keeps the clients of a floating address from reaching an internal service on this node by mistake. A candidate
// leaves the ports open, because the holder's own task answers at a port that the address does not forward.
func (s *State) closeOwnHostPorts(all map[FloatingPort][]FloatingBackend, t *Task) {
	for address := range t.FloatingPorts {
		if rank, serves := s.Floating[address]; !serves || rank > 0 {
			continue
		}
		for _, p := range t.HostPorts {
			if at := (FloatingPort{address, p.NodePort}); all[at] == nil {
				all[at] = []FloatingBackend{}
			}
		}
	}
}

// HasFloatingSuccessor reports whether another ready task takes over one of the ports of a task at a floating address.
func (s *State) HasFloatingSuccessor(task id.ID) bool {
	isTask := func(b FloatingBackend) bool { return b.ID == task }
	takesOver := func(b FloatingBackend) bool { return b.ID != task && b.Task.Ready }
	for _, backends := range s.FloatingPorts() {
		if slices.ContainsFunc(backends, isTask) && slices.ContainsFunc(backends, takesOver) {
			return true
		}
	}
	return false
}

func parseFloatingPorts(in []*dispatchv1.FloatingPorts) (map[netip.Addr][]Port, error) {
	var out map[netip.Addr][]Port
	for _, m := range in {
		address, err := netip.ParseAddr(m.GetAddress())
		if err != nil {
			return nil, fmt.Errorf("floating address: %w", err)
		}
		if out == nil {
			out = map[netip.Addr][]Port{}
		}
		if out[address.Unmap()], err = parseAllPorts(m.GetPorts(), m.GetLimitedPorts()); err != nil {
			return nil, err
		}
	}
	return out, nil
}
