package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/wait"
)

const (
	commandCPU           = "node's CPU a check, --health-cmd"
	runtimeCPU           = "node's CPU a check, --no-health-helper"
	probeCPU             = "node's CPU a check, --health-http"
	helperAgainstRuntime = "command against --no-health-helper, in CPU time"
	probeAgainstRuntime  = "probe against --no-health-helper, in CPU time"
)

// checkWindow is the time for which checks of one kind are counted in each of two turns.
const checkWindow = 5 * time.Second

// commandCheck is the flag for a command that sends one request. Docker has it too.
const commandCheck = "--health-cmd 'wget -qO /dev/null http://127.0.0.1:8080/group'"

// checkedServer returns the last arguments of "service create" for a web server whose health is checked as often as possible.
func checkedServer(flags, image string) string {
	return flags + " --health-interval 10ms --health-start-period 1m --stop-grace-period 100ms " + image + " httpd -f -p 0.0.0.0:8080 -h /etc"
}

// healthChecks compares three checks that send the same request. Their second turn has the reverse order, because the speed
// of the machine changes. All figures include the node at rest.
func healthChecks(ctx context.Context, env *environment) error {
	flags := map[string]string{commandCPU: commandCheck, runtimeCPU: commandCheck + " --no-health-helper", probeCPU: "--health-http 8080/group"}
	manager := env.hosts.Members[0]
	worker, costs := env.hosts.Others(manager)[0], map[string]figure{}
	for _, metric := range []string{commandCPU, runtimeCPU, probeCPU, probeCPU, runtimeCPU, commandCPU} {
		_, err := manager.Run(ctx, "ctl service create -q --name checked --constraint node.role==worker --update-monitor 1s "+checkedServer(flags[metric], "alpine"))
		if err != nil {
			return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
		}
		cost, costErr := costOfCheck(ctx, worker)
		_, err = manager.Run(ctx, "ctl service rm checked")
		if err := errors.Join(costErr, err, awaitNoServer(ctx, worker)); err != nil {
			return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
		}
		costs[metric] = costs[metric].with(cost, "ms")
	}
	for _, metric := range slices.Sorted(maps.Keys(costs)) {
		env.recordFigure(metric, costs[metric])
	}
	env.record(helperAgainstRuntime, timesAsFast, plain, costs[runtimeCPU].value/costs[commandCPU].value)
	env.record(probeAgainstRuntime, timesAsFast, plain, costs[runtimeCPU].value/costs[probeCPU].value)
	return nil
}

// checkHealth measures one turn of a command as health check, on the last host.
func (r *rival) checkHealth(ctx context.Context) error {
	on := r.Members[len(r.Members)-1]
	err := r.do(ctx, fmt.Sprintf("service create -d --name checked --constraint node.hostname==%s %s", on.Name(), checkedServer(commandCheck, r.image)))
	if err == nil {
		err = r.awaitRunning(ctx, "checked", 1)
	}
	if err != nil {
		return err
	}
	cost, err := costOfCheck(ctx, on)
	if err != nil {
		return err
	}
	r.add(commandCPU, "ms", cost)
	return errors.Join(r.do(ctx, "service rm checked"), awaitNoServer(ctx, on))
}

// costOfCheck returns the CPU time of all processes of a host for one check of its only web server, in milliseconds.
func costOfCheck(ctx context.Context, on *fleets.Member) (float64, error) {
	accepted := func() (float64, error) { // PassiveOpens in the network of the container
		text, err := on.Run(ctx, `awk '/^Tcp: [0-9]/ { print $7 }' /proc/$(pgrep -ox httpd)/net/snmp`)
		if err != nil {
			return 0, err
		}
		return strconv.ParseFloat(strings.TrimSpace(text), 64)
	}
	first, firstErr := accepted()
	before := hostCPU(on)
	wait.Sleep(ctx, checkWindow)
	used := hostCPU(on) - before
	last, lastErr := accepted()
	if err := errors.Join(firstErr, lastErr); err != nil {
		return 0, err
	}
	if last == first {
		return 0, errors.New("no check has reached the server")
	}
	return 1000 * used.Seconds() / (last - first), nil
}

// awaitNoServer waits until the web server of the previous turn has ended.
func awaitNoServer(ctx context.Context, on *fleets.Member) error {
	return poll(ctx, time.Minute, commandPause, func(ctx context.Context) error {
		_, err := on.Run(ctx, "! pgrep -x httpd")
		return err
	})
}
