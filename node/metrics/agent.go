package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/taskstate"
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
