package main

import (
	"context"
	"errors"
	"slices"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The figures of the scenario "failover-pull".
const (
	downToRunning     = "host lost: Down to running"
	releasedToRunning = "update: released to running"
	lossAgainstUpdate = "host lost, against the update"
)

const (
	// failoverPull is the time for which the registry delays the image of the replacement.
	failoverPull = 4 * time.Second
	// statePause is the pause between two readings of a state whose time is measured.
	statePause = 10 * time.Millisecond
	// failoverLimit is longer than a lease and a pull.
	failoverLimit = time.Minute
)

// failoverWithPull cuts the power of the only host that has the image of a task. It compares the start of the replacement with the
// start of a prepared task in an update.
func failoverWithPull(ctx context.Context, env *environment) error {
	manager, lost, spare := env.hosts.Members[0], env.hosts.Members[1], env.hosts.Members[2]
	if err := env.hosts.Lab.PushImages(ctx, slowImage); err != nil {
		return err
	}
	if _, err := manager.Run(ctx, "ctl swarm update --spare-images off && ctl node update --availability pause "+spare.Name()+
		" && ctl service create -q --name web --constraint node.role==worker --stop-grace-period 1s --init --entrypoint sleep "+slowImage+" 1000000"); err != nil {
		return err
	}
	release := env.hosts.Lab.HoldLayers()
	defer release()
	if _, err := manager.Run(ctx, "ctl node update --availability active "+spare.Name()); err != nil {
		return err
	}
	if err := lost.PowerOff(); err != nil {
		return err
	}
	if _, err := awaitTask(ctx, manager, spare, 1, taskstate.Assigned); err != nil {
		return err
	}
	defer time.AfterFunc(failoverPull, release).Stop()
	down, err := awaitDown(ctx, manager, lost)
	if err != nil {
		return err
	}
	replacement, err := awaitTask(ctx, manager, spare, 1, taskstate.Running)
	if err != nil {
		return err
	}
	if _, err := manager.Run(ctx, "ctl service update -d --force web"); err != nil {
		return err
	}
	updated, err := awaitTask(ctx, manager, spare, 2, taskstate.Running)
	if err != nil {
		return err
	}
	loss, update := time.Unix(0, replacement.GetRanAt()).Sub(down), time.Duration(updated.GetRanAt()-updated.GetDesiredAt())
	env.record(downToRunning, "s", plain, loss.Seconds())
	env.record(releasedToRunning, "s", plain, update.Seconds())
	env.record(lossAgainstUpdate, "×", plain, loss.Seconds()/update.Seconds())
	return check(replacement.GetRanAt()-replacement.GetCreatedAt() >= int64(failoverPull), "the registry has not delayed the image %s", slowImage)
}

// awaitTask returns the task of "web" with a revision on a host, when it has reached a state.
func awaitTask(ctx context.Context, manager, host *fleets.Member, revision uint64, state taskstate.State) (task *modelv1.Task, err error) {
	err = poll(ctx, failoverLimit, commandPause, func(ctx context.Context) error {
		tasks, err := manager.Tasks(ctx, "web")
		at := slices.IndexFunc(tasks, func(v *controlv1.TaskView) bool {
			t := v.GetTask()
			return v.GetNodeName() == host.Name() && t.GetRevision() == revision && t.GetStatus().GetState() >= state && !taskstate.Terminal(t.GetStatus().GetState())
		})
		if at >= 0 {
			task = tasks[at].GetTask()
		}
		return errors.Join(err, check(at >= 0, "no task of revision %d on %s has reached the state %s", revision, host.Name(), taskstate.Name(state)))
	})
	return task, err
}

// awaitDown returns the last time at which a host was not yet Down.
func awaitDown(ctx context.Context, manager, host *fleets.Member) (before time.Time, err error) {
	before = time.Now()
	err = poll(ctx, failoverLimit, statePause, func(ctx context.Context) error {
		asked := time.Now()
		nodes, err := manager.Nodes(ctx)
		if nodes[host.Name()].GetNode().GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN {
			return nil
		}
		before = asked
		return errors.Join(err, errors.New(host.Name()+" is not Down"))
	})
	return before, err
}
