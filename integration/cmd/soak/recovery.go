package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// recoveryTimeout limits the time from the end of the last fault until the swarm has recovered.
// It covers a lease and postponed work, on a machine that runs all hosts.
const recoveryTimeout = 90 * time.Second

// services maps each service to its number of containers; 0 means one on each node.
var services = map[string]int{"some": 6, "each": 0, webService: 3}

// waitRecovered waits until the swarm has recovered. Every manager must report every node as
// ready, all managers must report the same tasks, and these must match the running
// containers. The web service must answer through every host.
func waitRecovered(ctx context.Context, f *cluster.Fleet) error {
	if err := f.AwaitReady(ctx, recoveryTimeout); err != nil {
		return err
	}
	return cluster.Until(ctx, recoveryTimeout, func(ctx context.Context) error {
		for name, replicas := range services {
			if replicas == 0 {
				replicas = len(f.Members)
			}
			if err := converged(ctx, f, name, replicas); err != nil {
				return err
			}
		}
		return cluster.RequestEach(ctx, f.Members, 2*services[webService])
	})
}

// converged returns an error that names what prevents a service from converging.
func converged(ctx context.Context, f *cluster.Fleet, service string, replicas int) error {
	alive := map[string]string{} // task id to host
	slots := map[string]bool{}
	for _, p := range f.Processes() {
		if p.Service == service {
			alive[p.Task], slots[p.Slot] = p.Host, true
		}
	}
	if len(alive) != replicas || len(slots) != replicas {
		return fmt.Errorf("%s: %d containers run in %d slots, want %d", service, len(alive), len(slots), replicas)
	}
	var first []*controlv1.TaskView
	for i, m := range f.Managers() {
		tasks, err := m.Tasks(ctx, service)
		if err != nil {
			return fmt.Errorf("list tasks on %s: %w", m.Name(), err)
		}
		if running := runs(tasks); !maps.Equal(running, alive) {
			return fmt.Errorf("%s: %s reports the running tasks %v, but the running containers are %v", service, m.Name(), running, alive)
		}
		if i == 0 {
			first = tasks
		}
		if !slices.EqualFunc(tasks, first, func(a, b *controlv1.TaskView) bool { return proto.Equal(a.GetTask(), b.GetTask()) }) {
			return fmt.Errorf("%s: %s and %s report different tasks", service, m.Name(), f.Managers()[0].Name())
		}
	}
	return nil
}

// runs returns the tasks that are reported as running, with their hosts.
func runs(tasks []*controlv1.TaskView) map[string]string {
	out := map[string]string{}
	for _, t := range tasks {
		x, err := id.FromBytes(t.GetTask().GetId())
		if err != nil {
			continue // the task is then missing from the result, and the caller notices that
		}
		if t.GetTask().GetStatus().GetState() == modelv1.TaskState_TASK_STATE_RUNNING && t.GetUnknownSince() == 0 {
			out[x.String()] = t.GetNodeName()
		}
	}
	return out
}

// forbiddenTexts are texts that must never appear in a daemon's log.
var forbiddenTexts = []string{"panic:", "fatal error:", "DATA RACE", "goroutine stack exceeds"}

// checkLogs returns an error that names the daemon whose log contains one of complaints.
func checkLogs(f *cluster.Fleet) error {
	for _, m := range f.Members {
		log := m.LogTail(1 << 30)
		for _, c := range forbiddenTexts {
			if at := strings.Index(log, c); at >= 0 {
				return fmt.Errorf("the log of %s contains %q:\n%s", m.Name(), c, log[at:min(len(log), at+3000)])
			}
		}
	}
	return nil
}
