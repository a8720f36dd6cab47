package node

import (
	"context"
	"log/slog"
	"net"
	"strings"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/node/metrics"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// serveMetrics serves metrics and health checks on l until ctx ends. The node continues
// without them after an error.
func (n *Node) serveMetrics(ctx context.Context, l net.Listener) {
	s := metrics.New(metrics.Config{Sample: n.sample, Condition: n.condition, Log: n.cfg.Log})
	if err := s.Serve(ctx, l); err != nil {
		n.cfg.Log.LogAttrs(ctx, slog.LevelError, "the metrics server failed, metrics are unavailable", slog.Any("err", err))
	}
}

// sample returns the node's current statistics.
func (n *Node) sample() metrics.Sample {
	state, life, _ := n.status()
	s := metrics.Sample{State: state, RPC: n.server.Stats()}
	if life == nil {
		return s
	}
	s.NotAfter, s.RenewAt = n.holder.Get().Identity.NotAfter, life.renewer.NextAt()
	if m, ok := life.agent.Stats(); ok {
		s.Agent = &m
	}
	if s.Agent != nil {
		s.Tasks = usageOf(s.Agent.Worker.Running, life.runtime)
	}
	if rt, ok := life.runtime.(interface{ Stats() containerd.Stats }); ok {
		m := rt.Stats()
		s.Runtime = &m
	}
	traffic := life.network.Stats()
	s.Network, s.Certificates = &traffic, new(life.identities.Stats())
	if manager := life.snapshot().manager; manager != nil {
		m := manager.Stats()
		s.Manager = &m
	}
	return s
}

// usageOf returns what running tasks use. It is empty if the runtime does not know that.
func usageOf(running []worker.RunningTask, on exec.Runtime) (out []metrics.TaskUsage) {
	rt, ok := on.(interface {
		Usage(task id.ID) (exec.Usage, error)
	})
	if !ok {
		return nil
	}
	for _, t := range running {
		if u, err := rt.Usage(t.Task); err == nil { // otherwise it has just ended
			out = append(out, metrics.TaskUsage{RunningTask: t, Usage: u})
		}
	}
	return out
}

// condition returns the node's current health.
func (n *Node) condition() metrics.Condition {
	state, life, fault := n.status()
	c := metrics.Condition{State: state, Fault: fault}
	if life == nil {
		return c
	}
	v := life.snapshot()
	agent := life.agent.Status()
	c.Session, c.RunsTasks = agent.Session.Manager != nil, agent.Running > 0
	c.Member = v.manager != nil || life.isManager()
	if v.manager == nil {
		return c
	}
	raft := v.manager.RaftStats()
	c.Running, c.Leader, c.InContact, c.Ticked = true, raft.Status.Leader != 0, raft.Status.InContact, raft.LastTick
	if err := raft.Status.Failed; err != nil {
		c.Unwritable = err.Error()
	}
	return c
}

// status returns the node's state as "ctl info" shows it, its membership if it runs,
// and the current error.
func (n *Node) status() (state string, mem *member, fault string) {
	phase, mem, err := n.get()
	if err != nil {
		fault = err.Error()
	}
	if mem != nil {
		switch v := mem.snapshot(); {
		case v.pending != nil:
			phase, fault = localv1.State_STATE_PENDING, v.pending.Error()
		case v.revoked != "":
			phase, fault = localv1.State_STATE_ERROR, v.revoked
		case v.fault != nil:
			phase, fault = localv1.State_STATE_ERROR, v.fault.Error()
		}
	}
	return strings.ToLower(strings.TrimPrefix(phase.String(), "STATE_")), mem, fault
}
