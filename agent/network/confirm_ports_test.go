package network

import (
	"context"
	"slices"
	"testing"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAPortIsClosedWhenTheNodeConfirmsIt(t *testing.T) {
	s := newLimitedSwarm(t, newWire(t), "10.99.0.200", "10.99.0.201")
	allowed := &dispatchv1.ServicePorts{
		Service: s.service.GetId(), Ports: slices.Concat(s.service.GetPorts(), s.service.GetLimitedPorts()), HostPorts: s.task.GetLimitedHostPorts(),
	}
	question, hosts := []*dispatchv1.ServicePorts{allowed}, []*host{s.h1, s.h2}
	ended, end := context.WithCancel(t.Context())
	end()
	for _, h := range hosts {
		if len(h.manager.ConfirmPorts(t.Context(), question)) != 1 {
			t.Errorf("host %d does not confirm the ports that it has", h.node)
		}
	}
	office := []*modelv1.PublishedPort{{Published: 9090, Target: 80, From: []string{"10.99.0.200"}}}
	for _, step := range []struct {
		name      string
		change    func() // of the question, and of the state that the hosts get next
		addresses []string
	}{
		{"a removed port", func() {
			allowed.Ports, s.service.Ports = s.service.GetLimitedPorts(), nil
		}, []string{"10.99.0.11:8000", "10.99.0.12:8000"}},
		{"a narrower limit of a host port", func() {
			allowed.HostPorts, s.task.LimitedHostPorts = office, office
			for _, f := range s.task.GetFloatingPorts() {
				f.LimitedPorts = office
			}
		}, []string{"10.99.0.12:9090", "10.99.0.100:9090"}},
		{"a removed service", func() {
			allowed.Ports, allowed.HostPorts, s.task.Ready, s.task.Stopping = nil, nil, false, true
		}, []string{"10.99.0.11:8080", "10.99.0.12:8080"}},
	} {
		expectOpen(t, s.stranger, step.addresses...)
		step.change()
		s.index++
		for _, h := range hosts {
			if len(h.manager.ConfirmPorts(ended, question)) != 0 {
				t.Errorf("%s: host %d confirms the change before it has received it", step.name, h.node)
			}
			h.set(s.Swarm, s.index)
		}
		for _, h := range hosts {
			for try := 1; len(h.manager.ConfirmPorts(t.Context(), question)) == 0; try++ { // a busy machine can need more than confirmTime
				if try == 30 {
					t.Fatalf("%s: host %d does not confirm the change", step.name, h.node)
				}
			}
		}
		expectClosed(t, s.stranger, step.addresses...)
	}
}
