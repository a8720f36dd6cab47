package network

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/networktest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// awaitConfirmation asks until the host confirms the ports, because a busy machine can need more than confirmTime.
func (h *host) awaitConfirmation(allowed *dispatchv1.ServicePorts) {
	h.t.Helper()
	networktest.Eventually(h.t, func() error {
		if len(h.manager.ConfirmPorts(h.t.Context(), []*dispatchv1.ServicePorts{allowed})) == 0 {
			return fmt.Errorf("host %d does not confirm %v", h.node, allowed)
		}
		return nil
	})
}

func TestAPortIsClosedWhenTheNodeConfirmsIt(t *testing.T) {
	s := newLimitedSwarm(t, newWire(t), "10.99.0.200", "10.99.0.201")
	allowed := &dispatchv1.ServicePorts{
		Service: s.service.GetId(), Ports: slices.Concat(s.service.GetPorts(), s.service.GetLimitedPorts()), HostPorts: s.task.GetLimitedHostPorts(),
	}
	question, hosts := []*dispatchv1.ServicePorts{allowed}, []*host{s.h1, s.h2}
	ended, end := context.WithCancel(t.Context())
	end()
	for _, h := range hosts {
		h.awaitConfirmation(allowed)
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
			h.awaitConfirmation(allowed)
		}
		expectClosed(t, s.stranger, step.addresses...)
	}
}

func TestTheRemovalOfAPortEndsOnlyItsOwnConnections(t *testing.T) {
	s := newLimitedSwarm(t, newWire(t), "10.99.0.0/24", "fd99::/64")
	s.service.Ports = []*modelv1.PublishedPort{{Published: 8001, Target: 8001}, {Published: 8002, Target: 8002}}
	s.apply()
	kept := dial(t, s.office, "10.99.0.11:8002", s.db)
	ended := map[string]connection{}
	for _, address := range []string{"10.99.0.11:8001", "10.99.0.12:8001", "10.99.0.100:8001", "[fd99::11]:8001", "[fd99::12]:8001"} {
		ended[address] = dial(t, s.stranger, address, s.db)
	}
	s.service.Ports = s.service.GetPorts()[1:]
	s.apply()
	allowed := &dispatchv1.ServicePorts{Service: s.service.GetId(), Ports: slices.Concat(s.service.GetPorts(), s.service.GetLimitedPorts()), HostPorts: s.task.GetLimitedHostPorts()}
	s.h1.awaitConfirmation(allowed)
	s.h2.awaitConfirmation(allowed)
	kept.exchange(t, 100_000)
	for address, c := range ended {
		for _, side := range []net.Conn{c.server, c.client} {
			_, _ = side.Write([]byte("secret")) // the reset can have arrived
		}
		if n, err := c.client.Read(make([]byte, 1)); n > 0 || os.IsTimeout(err) {
			t.Errorf("the client of %s has read %d bytes, %v; want a reset", address, n, err)
		}
		must(t, c.server.SetReadDeadline(time.Now().Add(10*time.Millisecond))) // the data would have arrived before the reset
		if n, _ := c.server.Read(make([]byte, 1)); n > 0 {
			t.Errorf("the data of the client of %s has arrived", address)
		}
	}
}
