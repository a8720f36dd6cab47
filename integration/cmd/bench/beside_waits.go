package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

// The figures of the scenario waits.
const (
	updateFive  = "update of 5 replicas with a check every 2 s"
	drainFive   = "drain of 5 tasks of 15"
	deployFirst = "first deployment of 10 services in 3 levels"
)

// promptProgram does nothing, and exits on SIGTERM, so that no engine waits for a grace period.
const promptProgram = `sh -c 'trap exit TERM; sleep 1000000 & wait'`

func waitRows() map[string]target {
	return besideTargets(map[string]float64{updateFive: 0.5, drainFive: 0.5, deployFirst: 0.67})
}

// everydayWaits measures commands whose time is mostly that of the engine's own pauses, with default settings.
func everydayWaits(ctx context.Context, env *environment) error {
	return env.beside(ctx, func(both rivals) []func(context.Context) error {
		return []func(context.Context) error{
			both.inTurn(1, (*rival).start), both.inTurn(1, (*rival).form), both.inTurn(1, (*rival).spreadImage),
			both.inTurn(1, (*rival).update), both.inTurn(1, (*rival).drainHost), both.inTurn(1, (*rival).deployLevels),
		}
	})
}

// spreadImage makes each host pull the image. The service does not stay, because only Skep's drain would wait for its stop.
func (r *rival) spreadImage(ctx context.Context) error {
	if err := r.do(ctx, "service create -q --name first --mode global "+r.idleTask()); err != nil {
		return err
	}
	return r.removeService(ctx, "first")
}

// update measures the command until it exits. Both engines then have monitored the last task for 5 s.
func (r *rival) update(ctx context.Context) error {
	if err := r.do(ctx, "service create -q --name checked --replicas 5 --health-cmd true --health-interval 2s "+r.image+" "+promptProgram); err != nil {
		return err
	}
	began := time.Now()
	if err := r.do(ctx, "service update -q --env-add RELEASE=2 checked"); err != nil {
		return err
	}
	r.add(updateFive, "s", time.Since(began).Seconds())
	return r.removeService(ctx, "checked")
}

// drainHost measures until the command has exited and the tasks of the third host run on the others.
func (r *rival) drainHost(ctx context.Context) error {
	const set = "node update --availability "
	if err := r.do(ctx, "service create -q --name moved --replicas 15 "+r.image+" "+promptProgram); err != nil {
		return err
	}
	if err := r.awaitLines(ctx, `service ps --format '{{if eq .Node "m3"}}{{.CurrentState}}{{end}}' moved`, "Running", 5); err != nil {
		return err
	}
	began := time.Now()
	if err := r.do(ctx, set+"drain m3"); err != nil {
		return err
	}
	if err := r.awaitLines(ctx, `service ps --format '{{if ne .Node "m3"}}{{.CurrentState}}{{end}}' moved`, "Running", 15); err != nil {
		return err
	}
	r.add(drainFive, "s", time.Since(began).Seconds())
	if err := r.do(ctx, set+"active m3"); err != nil {
		return err
	}
	return r.removeService(ctx, "moved")
}

// removeService removes a service, and gives its containers time to end.
func (r *rival) removeService(ctx context.Context, name string) error {
	err := r.do(ctx, "service rm "+name)
	wait.Sleep(ctx, r.pace.settle)
	return err
}

// deployLevels measures until the command has exited and all tasks are healthy. Skep's command also monitors them for 5 s.
func (r *rival) deployLevels(ctx context.Context) error {
	if err := os.WriteFile(r.Members[0].MachinePath(stackPath), levelsFile(r.engine), 0o644); err != nil {
		return err
	}
	began := time.Now()
	if err := r.do(ctx, deployCommand); err != nil {
		return err
	}
	err := r.awaitLines(ctx, "stack ps --format '{{.CurrentState}}' shop", "Running", stackServices)
	r.add(deployFirst, "s", time.Since(began).Seconds())
	return err
}

// levelsFile returns a stack with levels of two, four and four services. Docker's file has no order, because Docker refuses the conditions.
func levelsFile(e *engine) []byte {
	file := []byte("version: \"3.8\"\nservices:\n")
	for i := range stackServices {
		file = fmt.Appendf(file, "  app%d:\n    image: %q\n    command: sleep 1000000\n    healthcheck: {test: [CMD, \"true\"], interval: 5s}\n", i, e.image)
		if e == skep && i >= 2 {
			before := i % 2
			if i >= 6 {
				before = i - 4
			}
			file = fmt.Appendf(file, "    depends_on: {app%d: {condition: service_healthy}}\n", before)
		}
	}
	return file
}
