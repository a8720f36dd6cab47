package worker

import (
	"net/netip"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnswersToProbesAreReportedAgainAfterACompleteSet(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		probed, other := id.New(), id.New()
		f.apply(f.complete(5, f.put(probed, 4, taskstate.Running), f.put(other, 4, taskstate.Running)))
		f.Worker.report(t.Context(), probed, &modelv1.TaskStatus{State: taskstate.Running, ProbeAnswer: modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS})
		f.Acknowledge(t.Context(), probed, f.tasks[probed].status)
		f.mu.Lock()
		clear(f.reported)
		f.mu.Unlock()
		f.apply(f.complete(6, f.put(probed, 4, taskstate.Running), f.put(other, 4, taskstate.Running)))
		f.wantLast("with an answer", probed, taskstate.Running)
		f.wantLast("without an answer", other, taskstate.New)
	})
}

func TestATaskWithoutAProbeFollowsThePublishedPortsOfItsService(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.host.SetScript(func(exec.Spec) exectest.Script {
			return exectest.Script{Listeners: func() []netip.AddrPort {
				return []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:80"), netip.MustParseAddrPort("127.0.0.1:81")}
			}}
		})
		task := id.New()
		first := f.complete(5, f.put(task, 4, taskstate.Running))
		first.Templates[0].Template.Networks = []*modelv1.NetworkMembership{{Network: id.New().Bytes()}}
		publish := func(a *dispatchv1.Assignments, limited *modelv1.PublishedPort, want modelv1.ProbeAnswer) {
			t.Helper()
			f.applyNetworks(a, &dispatchv1.NetworkState{Services: []*dispatchv1.NetworkService{{
				Id: first.GetPut()[0].GetService(), Ports: []*modelv1.PublishedPort{{Target: 80}}, LimitedPorts: []*modelv1.PublishedPort{limited},
			}}})
			time.Sleep(10 * time.Minute)
			f.Worker.mu.Lock()
			defer f.Worker.mu.Unlock()
			if got := f.tasks[task].status.GetProbeAnswer(); got != want {
				t.Errorf("with the port %v: got %v, want %v", limited, got, want)
			}
		}
		publish(first, &modelv1.PublishedPort{Target: 81, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_UDP}, modelv1.ProbeAnswer_PROBE_ANSWER_UNSPECIFIED)
		publish(f.increment(6), &modelv1.PublishedPort{Target: 81}, modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK)
		publish(f.increment(7), &modelv1.PublishedPort{Target: 82}, modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS)
	})
}
