package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

const (
	// stackServices is the size of the stack in the scenario stack.
	stackServices  = 10
	deployTenAgain = "stack deploy of ten unchanged services"

	stackPath     = "/tmp/stack.yml"
	deployCommand = "stack deploy -c " + stackPath + " shop"
)

func stackRows() map[string]target {
	return map[string]target{docker.row(deployTenAgain): none, skep.row(deployTenAgain): none, deployTenAgain + againstDocker: atMost(0.5)}
}

// unchangedStack measures the command that deploys a converged stack again, with Docker and with Skep. Skep's command waits until the
// leader has confirmed that each service has converged. The command of Docker 20.10 cannot wait, and returns when the updates are stored.
func unchangedStack(ctx context.Context, env *environment) error {
	return env.beside(ctx, func(both rivals) []func(context.Context) error {
		return []func(context.Context) error{
			both.inTurn(1, (*rival).start), both.inTurn(1, (*rival).form),
			both.inTurn(1, deployStackOf(stackServices, 1)), both.inTurn(turns, deployAgainAs(deployTenAgain)),
		}
	})
}

// stackFile returns a stack whose services do nothing.
func stackFile(image string, services, replicas int) []byte {
	file := []byte("version: \"3.8\"\nservices:\n")
	for i := range services {
		file = fmt.Appendf(file, "  app%d: {image: %q, command: sleep 1000000, deploy: {replicas: %d}}\n", i, image, replicas)
	}
	return file
}

// deployStackOf returns the work that deploys a stack, and returns when its tasks have run for their monitoring time.
func deployStackOf(services, replicas int) func(*rival, context.Context) error {
	return func(r *rival, ctx context.Context) error {
		if err := os.WriteFile(r.Members[0].MachinePath(stackPath), stackFile(r.image, services, replicas), 0o644); err != nil {
			return err
		}
		if err := r.do(ctx, deployCommand); err != nil {
			return err
		}
		for i := range services {
			if err := r.awaitRunning(ctx, fmt.Sprint("shop_app", i), replicas); err != nil {
				return err
			}
		}
		wait.Sleep(ctx, r.pace.settle)
		return ctx.Err()
	}
}

// deployAgainAs returns the work that measures a further deployment of that stack.
func deployAgainAs(metric string) func(*rival, context.Context) error {
	return func(r *rival, ctx context.Context) error {
		began := time.Now()
		err := r.do(ctx, deployCommand)
		r.add(metric, "s", time.Since(began).Seconds())
		return err
	}
}
