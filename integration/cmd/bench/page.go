package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// pageReplicas is the largest number of tasks of a service.
	pageReplicas = 25
	// pageChange is the pause between two changes of a service.
	pageChange = 200 * time.Millisecond
	// pageViewers is the number of viewers in the second measurement.
	pageViewers = 10
)

func pageRows(viewer target) map[string]target {
	return map[string]target{"manager's core without a viewer": none, "more with one viewer": viewer, "more for each of ten viewers": viewer}
}

// page measures what viewers of the web page cost the manager while tasks start and stop. Each viewer reads by itself,
// as each "ctl ui" does.
func page(ctx context.Context, env *environment) error {
	began, replicas := time.Now(), min(env.replicas, pageReplicas)
	services := env.replicas / replicas
	for i := range services {
		if _, err := env.create(ctx, shownName(i), replicas); err != nil {
			return err
		}
	}
	for i := range services {
		if _, err := env.until(ctx, shownName(i), began, func(v *controlv1.ServiceView) bool { return v.GetRunning() == uint64(replicas) }); err != nil {
			return err
		}
	}
	used := map[int]float64{}
	for _, viewers := range []int{0, 1, pageViewers} {
		var err error
		if used[viewers], err = env.whileViewed(ctx, viewers, services); err != nil {
			return err
		}
	}
	env.record("manager's core without a viewer", "%", cpu, used[0])
	env.record("more with one viewer", "%", cpu, max(0, used[1]-used[0]))
	env.record("more for each of ten viewers", "%", cpu, max(0, used[pageViewers]-used[0])/pageViewers)
	return nil
}

func shownName(i int) string { return fmt.Sprint("shown-", i+1) }

// whileViewed returns the percentage of a core that the manager uses while one service after the other gains a task and
// loses it again. It begins when each viewer has its first page.
func (env *environment) whileViewed(ctx context.Context, viewers, services int) (float64, error) {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for range viewers {
		w := state.NewWatcher(func() ([]conn.Manager, error) {
			return []conn.Manager{{Host: "manager", API: env.swarm.control()}}, nil
		})
		w.View() // until the watcher ends
		watching.Go(func() { w.Run(ctx) })
		swarm, err := w.Next(ctx, nil)
		if err != nil {
			return 0, err
		}
		if len(swarm.Services) != services {
			return 0, fmt.Errorf("a viewer sees %d services, want %d: %v", len(swarm.Services), services, swarm.Failures)
		}
	}
	before, err := env.swarm.mark()
	if err != nil {
		return 0, err
	}
	began := time.Now()
	for i := 0; i%2 == 1 || time.Since(began) < env.pace.view; i++ {
		err := env.update(ctx, shownName(i/2%services), func(v *controlv1.ServiceView) {
			mode := v.GetService().GetSpec().GetReplicated()
			mode.Replicas = mode.GetReplicas() + 1 - 2*uint64(i%2)
		}, false)
		if err != nil {
			return 0, err
		}
		wait.Sleep(ctx, pageChange)
	}
	u, err := env.since(before)
	return core(u.cpu, time.Since(began)), err
}
