package main

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/skep-project/skep/cli/conn"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// deploy creates a service with many replicas and waits until the API reports all as
// running. It then scales the service to 0 and waits until the API shows no task.
func deploy(ctx context.Context, env *environment) error {
	idle, err := env.swarm.managers[0].heap(ctx)
	if err != nil {
		return err
	}
	before, err := env.swarm.mark()
	if err != nil {
		return err
	}
	agents, err := usageOf(os.Getpid())
	if err != nil {
		return err
	}
	began := time.Now()
	if _, err := env.create(ctx, "deploy", env.replicas); err != nil {
		return err
	}
	took, err := env.until(ctx, "deploy", began, func(v *controlv1.ServiceView) bool {
		return v.GetRunning() == uint64(env.replicas)
	})
	if err != nil {
		return err
	}
	if err := errors.Join(env.used(before, env.replicas, "task"), env.usedByAgents(agents)); err != nil {
		return err
	}
	env.record("all running", "s", env.boundOfTasks(), took.Seconds())
	full, err := env.swarm.managers[0].heap(ctx)
	if err != nil {
		return err
	}
	env.record("live heap a task", "B", plain, (float64(full.LiveBytes)-float64(idle.LiveBytes))/float64(env.replicas))
	return env.scaleDown(ctx)
}

// scaleDown scales all services to 0.
func (env *environment) scaleDown(ctx context.Context) error {
	began := time.Now()
	if err := env.update(ctx, "deploy", func(v *controlv1.ServiceView) {
		v.Service.Spec.GetReplicated().Replicas = 0
	}, false); err != nil {
		return err
	}
	if _, err := env.until(ctx, "deploy", began, func(v *controlv1.ServiceView) bool { return v.GetRunning() == 0 }); err != nil {
		return err
	}
	for {
		resp, err := env.swarm.control().ListTasks(ctx, &controlv1.ListTasksRequest{Filter: &controlv1.Filter{
			Services: []string{"deploy"}, Desired: []modelv1.TaskState{modelv1.TaskState_TASK_STATE_RUNNING},
		}})
		if err != nil {
			return err
		}
		if len(resp.GetTasks()) == 0 {
			break
		}
	}
	env.record("scaled to 0", "s", env.boundOfTasks(), time.Since(began).Seconds())
	return nil
}

// update changes a service, including its template if templated is set.
func (env *environment) update(ctx context.Context, ref string, change func(*controlv1.ServiceView), templated bool) error {
	return updateAt(ctx, env.swarm.control(), ref, change, templated)
}

func updateAt(ctx context.Context, c controlv1.ControlClient, ref string, change func(*controlv1.ServiceView), templated bool) error {
	resp, err := c.GetService(ctx, &controlv1.GetServiceRequest{Ref: ref})
	if err != nil {
		return err
	}
	v := resp.GetService()
	change(v)
	req := &controlv1.UpdateServiceRequest{
		RequestId: conn.RequestID(), Ref: ref, Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(),
	}
	if templated {
		req.Template = v.GetTemplate()
	}
	_, err = c.UpdateService(ctx, req)
	return err
}

// roll changes the template of a running service and waits until all tasks are replaced.
func roll(ctx context.Context, env *environment) error {
	began := time.Now()
	if _, err := env.create(ctx, "roll", env.replicas); err != nil {
		return err
	}
	runs := func(v *controlv1.ServiceView) bool { return v.GetRunning() == uint64(env.replicas) }
	if _, err := env.until(ctx, "roll", began, runs); err != nil {
		return err
	}
	before, err := env.swarm.mark()
	if err != nil {
		return err
	}
	began = time.Now()
	if err := env.update(ctx, "roll", func(v *controlv1.ServiceView) { v.Template = template("new") }, true); err != nil {
		return err
	}
	took, err := env.until(ctx, "roll", began, func(v *controlv1.ServiceView) bool {
		return v.GetService().GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_COMPLETED && runs(v)
	})
	if err != nil {
		return err
	}
	if err := env.used(before, env.replicas, "task"); err != nil {
		return err
	}
	replaced, err := env.lastStart(ctx, "roll")
	if err != nil {
		return err
	}
	how := cpu
	if env.defaultUpdate {
		how = plain // nearly all of it is the monitoring time
	}
	env.record("rolled", "s", how, replaced.Seconds())
	env.record("reported completed", "s", plain, took.Seconds())
	return nil
}

// lastStart returns the time from the start of a service's update until the last of its
// current tasks ran, from the times in their records.
func (env *environment) lastStart(ctx context.Context, ref string) (time.Duration, error) {
	service, err := env.swarm.control().GetService(ctx, &controlv1.GetServiceRequest{Ref: ref})
	if err != nil {
		return 0, err
	}
	tasks, err := env.swarm.control().ListTasks(ctx, &controlv1.ListTasksRequest{Filter: &controlv1.Filter{
		Services: []string{ref}, Desired: []modelv1.TaskState{modelv1.TaskState_TASK_STATE_RUNNING},
	}})
	last := int64(0)
	for _, t := range tasks.GetTasks() {
		last = max(last, t.GetTask().GetStatus().GetAt())
	}
	return time.Duration(last - service.GetService().GetService().GetUpdate().GetStartedAt()), err
}

// one creates services with one task, one after another. It does so on an idle swarm, and
// then while the tasks of another service constantly start and stop.
func one(ctx context.Context, env *environment) error {
	before, err := env.swarm.mark()
	if err != nil {
		return err
	}
	idle, err := env.singles(ctx)
	if err != nil {
		return err
	}
	if _, err := env.since(before); err != nil {
		return err
	}
	for _, took := range idle {
		env.record("created to running", "ms", plain, millis(took))
	}
	if _, err := env.create(ctx, "busy", 0); err != nil {
		return err
	}
	load, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- env.busy(load) }()
	beside, err := env.singles(ctx)
	stop()
	if err := errors.Join(err, <-ended); err != nil {
		return err
	}
	for _, took := range beside {
		env.record("created to running beside starting tasks", "ms", plain, millis(took))
	}
	return nil
}

// busyTasks is how many tasks the service "busy" starts at a time.
const busyTasks = 1000

// busy scales the service "busy" up and down until ctx ends.
func (env *environment) busy(ctx context.Context) error {
	for n := uint64(busyTasks); ; n = busyTasks - n {
		began := time.Now()
		err := env.update(ctx, "busy", func(v *controlv1.ServiceView) { v.Service.Spec.GetReplicated().Replicas = n }, false)
		if err == nil {
			_, err = env.until(ctx, "busy", began, func(v *controlv1.ServiceView) bool { return v.GetRunning() == n })
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// singles creates the scenario's number of services with one task, one after another.
func (env *environment) singles(ctx context.Context) (all []time.Duration, err error) {
	for range env.pace.ones {
		took, err := env.single(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, took)
	}
	return all, nil
}

// single creates a service with one task and waits until the task runs.
func (env *environment) single(ctx context.Context) (time.Duration, error) {
	name := "one-" + time.Now().Format("150405.000000000")[7:]
	began := time.Now()
	if _, err := env.create(ctx, name, 1); err != nil {
		return 0, err
	}
	ctx, stop := context.WithTimeout(ctx, waitTimeout)
	defer stop()
	watch, err := env.swarm.control().WatchService(ctx, &controlv1.WatchServiceRequest{Ref: name})
	if err != nil {
		return 0, err
	}
	for {
		m, err := watch.Recv()
		if err != nil {
			return 0, err
		}
		for _, t := range m.GetTasks() {
			if t.GetTask().GetStatus().GetState() == modelv1.TaskState_TASK_STATE_RUNNING {
				return time.Since(began), nil
			}
		}
	}
}

// agentsCPU is the CPU time of this process, which runs the agents and polls the manager.
const agentsCPU = "agents' CPU a task"

// usedByAgents records what real agents have used since an earlier usage of this process.
func (env *environment) usedByAgents(before usage) error {
	now, err := usageOf(os.Getpid())
	if err == nil && env.kind == realAgents {
		env.record(agentsCPU, "µs", cpu, micros(now.cpu-before.cpu)/float64(env.replicas))
	}
	return err
}

// boundOfTasks returns what limits the time in which many tasks start or stop. Real agents wait for their disks.
func (env *environment) boundOfTasks() scaling {
	if env.kind == realAgents {
		return plain
	}
	return cpu
}
