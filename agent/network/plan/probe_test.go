package plan

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestLimitedPortsAreTheLastToConfirmAProbe(t *testing.T) {
	t.Parallel()
	swarm, tasks := networktest.Example()
	tasks[1].HostPorts = []*modelv1.PublishedPort{{Published: 91, Target: 80}, {Published: 90, Target: 80}}
	tasks[1].LimitedHostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80, From: []string{"10.0.0.0/8"}}}
	p := (&Basis{State: networktest.Parse(t, swarm.StateOf(2)), Attached: map[id.ID]bool{networktest.TaskID(tasks[1]): true}, Underlay: testUnderlay}).Plan()
	if got, want := p.IPv4.ReadyTCPPorts(), []uint16{90, 91, 80}; !slices.Equal(got, want) {
		t.Errorf("got %v; want %v", got, want)
	}
}
