package main

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

const (
	commandCPU        = "node's CPU a check, --health-cmd"
	probeCPU          = "node's CPU a check, --health-http"
	probesForACommand = "probe against command, in CPU time"
)

// checkWindow is the time for which checks of one kind are counted.
const checkWindow = 10 * time.Second

// healthChecks compares two checks that send the same request. Both figures include the node at rest.
func healthChecks(ctx context.Context, env *environment) error {
	command, commandErr := costOfCheck(ctx, env, "command", "--health-cmd 'wget -qO /dev/null http://127.0.0.1:8080/group'")
	probe, probeErr := costOfCheck(ctx, env, "probe", "--health-http 8080/group")
	if err := errors.Join(commandErr, probeErr); err != nil {
		return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
	}
	env.record(commandCPU, "ms", plain, command)
	env.record(probeCPU, "ms", plain, probe)
	env.record(probesForACommand, timesAsFast, plain, command/probe)
	return nil
}

// costOfCheck returns the CPU time of all processes of the worker for one check, in milliseconds.
func costOfCheck(ctx context.Context, env *environment, name, flag string) (float64, error) {
	manager := env.hosts.Members[0]
	worker := env.hosts.Others(manager)[0]
	_, err := manager.Run(ctx, "ctl service create -q --name "+name+" "+flag+" --health-interval 10ms --health-start-period 1m "+
		"--constraint node.role==worker --update-monitor 1s --stop-grace-period 100ms alpine httpd -f -p 0.0.0.0:8080 -h /etc")
	if err != nil {
		return 0, err
	}
	accepted := func() (float64, error) { // PassiveOpens in the network of the container
		text, err := worker.Run(ctx, `awk '/^Tcp: [0-9]/ { print $7 }' /proc/$(pgrep -ox httpd)/net/snmp`)
		if err != nil {
			return 0, err
		}
		return strconv.ParseFloat(strings.TrimSpace(text), 64)
	}
	first, firstErr := accepted()
	before := hostCPU(worker)
	wait.Sleep(ctx, checkWindow)
	used := hostCPU(worker) - before
	last, lastErr := accepted()
	_, err = manager.Run(ctx, "ctl service scale "+name+"=0")
	if last == first {
		err = errors.Join(err, errors.New("no check has reached the server"))
	}
	return 1000 * used.Seconds() / (last - first), errors.Join(firstErr, lastErr, err)
}
