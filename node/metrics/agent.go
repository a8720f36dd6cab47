package metrics

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var agentMetrics = []metric{
	gauge("agent_session_up", "1 while a manager serves this node's session.", ofAgent(func(m *agent.Stats) float64 {
		return boolValue(m.Session.Manager != nil)
	})),
	gauge("agent_session_confirmed", "1 while the leader confirms this node's heartbeats in time.", ofAgent(func(m *agent.Stats) float64 {
		return boolValue(m.Session.Confirmed)
	})),
	gauge("agent_reports_waiting", "Task reports that are not acknowledged yet.", ofAgent(func(m *agent.Stats) float64 {
		return float64(m.Session.Waiting)
	})),
	gauge("agent_obeyed_index", "Index of the newest assignments that this node applied.", ofAgent(func(m *agent.Stats) float64 {
		return float64(m.Index)
	})),
	values(prometheus.GaugeValue, "agent_tasks", "Tasks assigned to this node, by the state last observed.", []string{"state"}, func(f *Sample, send emit) {
		if f.Agent == nil {
			return
		}
		for _, s := range activeStates {
			send(float64(f.Agent.Worker.Tasks[s]), taskstate.Name(s))
		}
		ended := 0
		for s, n := range f.Agent.Worker.Tasks {
			if taskstate.Terminal(s) {
				ended += n
			}
		}
		send(float64(ended), "ended")
	}),
	histogram("agent_journal_commit_duration_seconds", "Duration of commits to the agent's journal.", func(f *Sample) *meter.Histogram {
		if f.Agent == nil {
			return nil
		}
		return &f.Agent.Worker.Commits
	}),
	values(prometheus.GaugeValue, "agent_service_certificates", "Tasks with an identity on this node, by the state of their certificate.", []string{"state"}, func(f *Sample, send emit) {
		if f.Certificates != nil {
			for _, s := range certificateStates {
				send(float64(f.Certificates.ByState[s]), strings.ToLower(strings.TrimPrefix(s.String(), "CERTIFICATE_STATE_")))
			}
		}
	}),
	gauge("agent_service_certificate_faults", "Tasks whose certificate is not renewed, or whose program has not learned of the renewal.", func(f *Sample, send emit) {
		if f.Certificates != nil {
			send(float64(f.Certificates.Faults))
		}
	}),
	gauge("agent_containerd_up", "1 while containerd answers.", ofRuntime(func(m *containerd.Stats) float64 { return boolValue(m.Up) })),
	histogram("agent_image_pull_duration_seconds", "Duration of image pulls, with unpacking.", func(f *Sample) *meter.Histogram {
		if f.Runtime == nil {
			return nil
		}
		return &f.Runtime.Pulls
	}),
	counter("agent_image_pull_failures_total", "Failed image pulls.", ofRuntime(func(m *containerd.Stats) float64 {
		return float64(m.PullsFailed)
	})),
}

// activeStates lists the states of tasks that occupy a node.
var activeStates = []taskstate.State{
	taskstate.Assigned, taskstate.Accepted, taskstate.Preparing, taskstate.Ready, taskstate.Starting, taskstate.Running,
}

var certificateStates = []modelv1.CertificateState{
	modelv1.CertificateState_CERTIFICATE_STATE_NONE, modelv1.CertificateState_CERTIFICATE_STATE_VALID,
	modelv1.CertificateState_CERTIFICATE_STATE_RESERVE, modelv1.CertificateState_CERTIFICATE_STATE_EXPIRED,
}

func ofAgent(read func(*agent.Stats) float64) func(*Sample, emit) {
	return func(s *Sample, send emit) {
		if s.Agent != nil {
			send(read(s.Agent))
		}
	}
}

func ofRuntime(read func(*containerd.Stats) float64) func(*Sample, emit) {
	return func(s *Sample, send emit) {
		if s.Runtime != nil {
			send(read(s.Runtime))
		}
	}
}
