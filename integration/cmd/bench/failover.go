package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/skep-project/skep/cli/conn"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// failover repeatedly kills the leader's process, writes through a survivor and restarts
// the killed manager.
func failover(ctx context.Context, env *environment) error {
	for i := range env.pace.trials {
		took, err := env.killLeader(ctx, i)
		if err != nil {
			return fmt.Errorf("trial %d: %w", i+1, err)
		}
		env.record("next write", "s", plain, took.Seconds())
		progress("  trial %d: first write after %v", i+1, took.Round(time.Millisecond))
	}
	return nil
}

// killLeader kills the leader and returns the time until a survivor committed a write.
func (env *environment) killLeader(ctx context.Context, trial int) (time.Duration, error) {
	lead, err := env.leader(ctx)
	if err != nil {
		return 0, err
	}
	killed := env.swarm.managers[lead]
	through := env.swarm.managers[(lead+1)%len(env.swarm.managers)]
	began := time.Now()
	if err := killed.cmd.Process.Signal(syscall.SIGKILL); err != nil {
		return 0, err
	}
	survivor := &swarm{managers: []*process{through}}
	id := conn.RequestID()
	took := time.Duration(0)
	err = eventually(ctx, "a write", func(ctx context.Context) (bool, error) {
		_, err := controlv1.NewControlClient(through.conn).CreateService(ctx, &controlv1.CreateServiceRequest{
			RequestId: id, Spec: spec(fmt.Sprintf("failover-%d", trial), 0), Template: template(""),
		})
		took = time.Since(began)
		return err == nil, nil
	})
	if err != nil {
		return 0, err
	}
	if err := ready(ctx, survivor, env.agents); err != nil {
		return 0, err
	}
	env.record("agents ready again", "s", plain, time.Since(began).Seconds())
	if err := env.fleet.waitAcknowledged(ctx, began.Add(took)); err != nil {
		return 0, err
	}
	env.record("agents counted again", "s", plain, time.Since(began).Seconds())
	_ = killed.cmd.Wait() // the error only says that it was killed
	if err := env.swarm.run(ctx, killed); err != nil {
		return 0, err
	}
	return took, env.swarm.waitReady(ctx)
}

// leader returns the index of the leader.
func (env *environment) leader(ctx context.Context) (int, error) {
	at := -1
	err := eventually(ctx, "a leader", func(ctx context.Context) (bool, error) {
		resp, err := env.swarm.control().ListNodes(ctx, &controlv1.ListNodesRequest{})
		for _, n := range resp.GetNodes() {
			for i, p := range env.swarm.managers {
				if n.GetManager().GetLeader() && n.GetManager().GetAddress() == p.address {
					at = i
				}
			}
		}
		return err == nil && at >= 0, nil
	})
	return at, err
}
