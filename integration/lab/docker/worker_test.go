//go:build lab

package docker

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// atSocket returns the beginning of a docker command for a socket of the daemon.
func (s stage) atSocket(path string) string {
	return "env DOCKER_CONFIG=/run/docker-config DOCKER_HOST=unix://" + path + " " + s.program + " "
}

// An inspected container has the fields of "docker inspect" that the kernel knows too.
type inspected struct {
	State  struct{ Pid int }
	Config struct {
		Hostname, User string
		Env            []string
	}
	HostConfig struct {
		Memory, NanoCpus, PidsLimit int64
		OomScoreAdj                 int
		ReadonlyRootfs              bool
		SecurityOpt                 []string
		Sysctls                     map[string]string
		Ulimits                     []struct{ Soft, Hard int }
	}
	Mounts []struct {
		Destination string
		RW          bool
	}
	NetworkSettings struct {
		Networks map[string]struct{ IPAddress string }
	}
}

// inspect compares the description of a container with what it has on its node. A manager and the worker give the same one.
func inspect(s stage) {
	s.Must("m1", "ctl network create back && ctl service create --name probe --constraint node.hostname==w1 --network back --update-monitor 100ms --stop-grace-period 1s "+
		"--hostname '{{.Node.Hostname}}-{{.Task.Slot}}' --env 'NAME={{.Service.Name}}' --user 33 --read-only --no-new-privileges --oom-score-adj 7 --container-label team=shop "+
		"--limit-memory 64M --limit-cpu 0.5 --limit-pids 50 --sysctl net.core.somaxconn=999 --ulimit nofile=100:200 "+
		"--mount type=volume,source=probe,target=/data --mount type=bind,source=/etc,target=/host,readonly --mount type=tmpfs,target=/scratch "+
		"alpine sh -c 'echo ready; exec sleep 1d'", "converged")
	const fields = `inspect -f '{"State":{"Pid":{{.State.Pid}}},"Config":{{json .Config}},"HostConfig":{{json .HostConfig}},"Mounts":{{json .Mounts}},"NetworkSettings":{{json .NetworkSettings}}}' probe.1`
	text := s.docker(fields)
	if own := s.Must("w1", s.atSocket(viewerSocket)+fields); own != strings.Replace(text, "NAME=probe", "NAME=(hidden)", 1) {
		s.Errorf("the worker describes the container as\n%s\nand the manager as\n%s", own, text)
	}
	var c inspected
	if err := json.Unmarshal([]byte(text), &c); err != nil || len(c.Mounts) != 3 || len(c.HostConfig.Ulimits) != 1 || len(c.Config.Env) != 1 {
		s.Fatalf("%s: %v", text, err)
	}
	for command, want := range realSettings(c) {
		if got := strings.Join(strings.Fields(s.Must("w1", fmt.Sprintf("pid=%d; %s", c.State.Pid, command))), " "); got != want {
			s.Errorf("%s: the container has %q, and inspect says %q", command, got, want)
		}
	}
}

// realSettings returns commands that print what the container with the process $pid has, each with the output that agrees with c.
func realSettings(c inspected) map[string]string {
	const cgroupFile = `f() { cat "/sys/fs/cgroup/$1$(grep -E "[:,]$1[:,]" /proc/$pid/cgroup | cut -d: -f3)/$2" 2>/dev/null || cat "/sys/fs/cgroup$(sed -n s/^0:://p /proc/$pid/cgroup)/$3"; }; f `
	const mountMode = `awk '$5 == "%s" { print substr($6, 1, 2) }' /proc/$pid/mountinfo`
	mode, host := map[bool]string{true: "rw", false: "ro"}, c.HostConfig
	want := map[string]string{
		`tr '\0' ' ' </proc/$pid/cmdline`:                                                       "sleep 1d",
		`nsenter -t $pid -u hostname`:                                                           c.Config.Hostname,
		`tr '\0' '\n' </proc/$pid/environ | grep ^NAME=`:                                        c.Config.Env[0],
		`awk '/^Uid:/ { print $2 }' /proc/$pid/status`:                                          c.Config.User,
		`awk '/^NoNewPrivs:/ { print $2 == 1 ? "true" : "false" }' /proc/$pid/status`:           fmt.Sprint(slices.Contains(host.SecurityOpt, "no-new-privileges")),
		`cat /proc/$pid/oom_score_adj`:                                                          fmt.Sprint(host.OomScoreAdj),
		`awk '/open files/ { print $4, $5 }' /proc/$pid/limits`:                                 fmt.Sprint(host.Ulimits[0].Soft, host.Ulimits[0].Hard),
		`nsenter -t $pid -n cat /proc/sys/net/core/somaxconn`:                                   host.Sysctls["net.core.somaxconn"],
		`nsenter -t $pid -n ip -4 -o addr show scope global | awk '{ print $4 }' | cut -d/ -f1`: c.NetworkSettings.Networks["back"].IPAddress,
		cgroupFile + `memory memory.limit_in_bytes memory.max`:                                  fmt.Sprint(host.Memory),
		cgroupFile + `pids pids.max pids.max`:                                                   fmt.Sprint(host.PidsLimit),
		cgroupFile + `cpu cpu.cfs_quota_us cpu.max | cut -d' ' -f1`:                             fmt.Sprint(host.NanoCpus / 1e4), // of a period of 100 ms
		fmt.Sprintf(mountMode, "/"):                                                             mode[!host.ReadonlyRootfs],
	}
	for _, m := range c.Mounts {
		want[fmt.Sprintf(mountMode, m.Destination)] = mode[m.RW]
	}
	return want
}

// worker reads the containers of w1 at its own sockets while no manager runs, also after a restart of its daemon.
func worker(s stage) {
	viewer, discovery := s.atSocket(viewerSocket), s.atSocket(discoverySocket)
	if err := s.Hosts["m1"].StopDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	const pastEvents = "events --since 0 --until 0s --filter label=team=shop" // without those of this second: the command rounds down
	s.Until("w1", viewer+pastEvents, "container start")
	s.Must("w1", viewer+pastEvents, "image=alpine:latest")
	s.restartWithSockets("w1")
	s.Until("w1", viewer+"ps --format '{{.Names}} {{.Networks}}'", " back")
	s.Must("w1", viewer+"info", "Name: w1", "Is Manager: false", "Running: 1")
	s.Must("w1", viewer+"logs probe.1", "ready")
	s.Must("w1", viewer+"stats --no-stream", "probe.1.", " / 64MiB")
	s.Must("w1", discovery+"network ls", "back")
	s.Must("w1", discovery+"inspect -f '{{.Config.Labels.team}} {{.Config.Env}}' probe.1", "shop []")
	s.MustExit("w1", discovery+"logs probe.1", 1, "the role viewer is required")
	s.MustExit("w1", viewer+"cp probe.1:/etc/passwd /tmp", 1, "no exec and no cp")
	s.MustExit("w1", viewer+"service ls", 1, "not a manager")

	s.Must("w1", "nohup "+viewer+"events --since 0 >/tmp/events 2>&1 </dev/null & nohup sh -c '"+viewer+"logs -f probe.1; echo ended' >/tmp/logs 2>&1 </dev/null &")
	s.Until("w1", "cat /tmp/logs", "ready")
	s.Must("w1", "kill -KILL $("+viewer+"inspect -f '{{.State.Pid}}' probe.1)")
	s.Until("w1", "cat /tmp/events", "exitCode=137")
	s.Until("w1", "cat /tmp/logs", "ended")
	s.Must("w1", viewer+"ps -a", "Exited (137)")
	s.startWithSockets("m1")
	// As soon as the daemon listens, while its manager starts.
	s.Must("m1", "until [ -S /run/skep/ctl.sock ]; do :; done; "+s.client()+"info && "+s.client()+"node ls", "Name: m1", "Leader")
	s.Until("m1", "ctl node ls --filter name=w1", "Ready")
}
