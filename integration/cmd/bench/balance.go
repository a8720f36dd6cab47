package main

import (
	"context"
	"fmt"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// restartedBy begins the figures of balance.
const restartedBy = "tasks restarted by "

// balance counts the tasks that restart until a node that has returned has its share of them: with "ctl service
// balance", and with "ctl service update --force", which replaces all tasks.
func balance(ctx context.Context, env *environment) error {
	service := spec("uneven", env.replicas)
	service.Update.Monitor = int64(100 * time.Millisecond)
	if _, err := createAt(ctx, env.swarm.control(), service); err != nil {
		return err
	}
	for _, way := range []struct {
		command string
		do      func(context.Context) error
	}{
		{"service balance", func(ctx context.Context) error {
			_, err := env.swarm.control().BalanceServices(ctx, &controlv1.BalanceServicesRequest{RequestId: conn.RequestID()})
			return err
		}},
		{"service update --force", func(ctx context.Context) error {
			return env.update(ctx, "uneven", func(v *controlv1.ServiceView) { v.Template.Force++ }, true)
		}},
	} {
		restarted, err := env.countRestarts(ctx, way.do)
		if err != nil {
			return fmt.Errorf("%s: %w", way.command, err)
		}
		env.record(restartedBy+way.command, "", plain, float64(restarted))
	}
	return nil
}

// countRestarts drains the first agent, makes it active again, and calls do, which must give it tasks. It returns how
// many tasks do has replaced.
func (env *environment) countRestarts(ctx context.Context, do func(context.Context) error) (int, error) {
	node := env.fleet.members[0].node()
	if err := env.setAvailability(ctx, node, modelv1.Availability_AVAILABILITY_DRAIN); err != nil {
		return 0, err
	}
	before, err := env.awaitTasks(ctx, node, 0)
	if err != nil {
		return 0, err
	}
	if err := env.setAvailability(ctx, node, modelv1.Availability_AVAILABILITY_ACTIVE); err != nil {
		return 0, err
	}
	if err := do(ctx); err != nil {
		return 0, err
	}
	_, err = env.until(ctx, "uneven", time.Now(), func(v *controlv1.ServiceView) bool {
		return v.GetService().GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_COMPLETED
	})
	if err != nil {
		return 0, err
	}
	after, err := env.awaitTasks(ctx, node, env.replicas/env.agents)
	restarted := 0
	for task := range after {
		if !before[task] {
			restarted++
		}
	}
	return restarted, err
}

func (env *environment) setAvailability(ctx context.Context, node id.ID, a modelv1.Availability) error {
	_, err := env.swarm.control().UpdateNode(ctx, &controlv1.UpdateNodeRequest{RequestId: conn.RequestID(), Ref: node.String(), Availability: &a})
	return err
}

// awaitTasks waits until all tasks run, a certain number of them on a node. It returns all tasks.
func (env *environment) awaitTasks(ctx context.Context, node id.ID, want int) (tasks map[id.ID]bool, err error) {
	running := []modelv1.TaskState{modelv1.TaskState_TASK_STATE_RUNNING}
	err = eventually(ctx, fmt.Sprintf("%d tasks on a node, and all others elsewhere", want), func(ctx context.Context) (bool, error) {
		resp, err := env.swarm.control().ListTasks(ctx, &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Desired: running}})
		there := 0
		tasks = make(map[id.ID]bool)
		for _, v := range resp.GetTasks() {
			task, _ := id.FromBytes(v.GetTask().GetId()) // a manager sends valid ids
			on, _ := id.FromBytes(v.GetTask().GetNode())
			if v.GetTask().GetStatus().GetState() != running[0] {
				continue
			}
			if tasks[task] = true; on == node {
				there++
			}
		}
		return there == want && len(tasks) == env.replicas, err
	})
	return tasks, err
}
