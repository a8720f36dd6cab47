package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// clients is the number of concurrent clients.
const clients = 64

// api measures the creation of services without tasks by clients that use all managers.
func api(ctx context.Context, env *environment) error {
	before, err := env.swarm.mark()
	if err != nil {
		return err
	}
	n, took, err := during(ctx, clients, env.pace.ask, func(ctx context.Context, client, i int) error {
		p := env.swarm.managers[client%len(env.swarm.managers)]
		_, err := createAt(ctx, controlv1.NewControlClient(p.conn), spec(fmt.Sprintf("api-%d-%d", client, i), 0))
		return err
	})
	if err != nil {
		return err
	}
	err = env.used(before, n, "service")
	env.record("services created", perSecond, rate, float64(n)/took.Seconds())
	return err
}

// during lets the given number of clients make calls without pauses, and returns the
// number of calls.
func during(ctx context.Context, clients int, period time.Duration, call func(ctx context.Context, client, i int) error) (int, time.Duration, error) {
	g, ctx := errgroup.WithContext(ctx)
	var n atomic.Int64
	began := time.Now()
	for c := range clients {
		g.Go(func() error {
			for i := 0; time.Since(began) < period; i++ {
				if err := call(ctx, c, i); err != nil {
					return err
				}
				n.Add(1)
			}
			return nil
		})
	}
	err := g.Wait()
	return int(n.Load()), time.Since(began), err
}

// joinManagers adds two managers to a swarm of one, one after the other.
func joinManagers(ctx context.Context, env *environment) error {
	var all time.Duration
	for _, which := range []string{"second", "third"} {
		_, took, err := env.swarm.add(ctx)
		if err != nil {
			return err
		}
		all += took
		env.record(which+" manager: join to vote", "s", plain, took.Seconds())
	}
	env.record("three managers", "s", plain, all.Seconds())
	return nil
}

// core returns the share of one CPU, in percent.
func core(used, during time.Duration) float64 { return 100 * used.Seconds() / during.Seconds() }
