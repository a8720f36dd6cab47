//go:build lab

package clients

import (
	"fmt"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
)

func TestNetdataCountsTheContainersOfItsNode(t *testing.T) {
	s := newSwarm(t)
	for _, host := range []string{"m1", "w1"} {
		startCollector(s, host)
		awaitCounts(s, host, 0, 0)
	}

	s.Until("m1", "ctl node ls --format '{{.Status}}'", "Ready\nReady\n")
	const create = "ctl service create --quiet --stop-grace-period 1s --update-monitor 500ms "
	s.Must("m1", create+"--name checked --mode global --health-cmd true --health-interval 1s alpine sleep 1d")
	s.Must("m1", create+"--name plain --replicas 2 --constraint node.hostname==m1 alpine sleep 1d")
	awaitCounts(s, "m1", 3, 1)
	awaitCounts(s, "w1", 1, 1)

	s.Must("m1", "ctl service rm checked")
	awaitCounts(s, "m1", 2, 0)
	awaitCounts(s, "w1", 0, 0)
}

// startCollector starts the plugin of netdata with its collector for Docker, at a socket with the least role. The plugin writes
// its values to /tmp/netdata every second.
func startCollector(s *fixture.Stage, host string) {
	s.Helper()
	install(s, host, "netdata-plugins-python", "python3-docker", "python3-distutils")
	h := s.Hosts[host]
	if err := h.StopDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	if err := h.StartDaemon(s.Ctx, "--docker-socket", defaultSocket+",role=discovery"); err != nil {
		s.Fatal(err)
	}
	s.Until(host, "curl -s --unix-socket "+defaultSocket+" http://docker/containers/json", "[]")
	s.Must(host, "mkdir /var/lib/netdata; PYTHONUNBUFFERED=1 nohup /usr/lib/netdata/plugins.d/python.d.plugin 1 nolock dockerd >/tmp/netdata 2>&1 </dev/null &")
}

// awaitCounts waits until the newest values of the collector are these, and no container is unhealthy.
func awaitCounts(s *fixture.Stage, host string, running, healthy int) {
	s.Helper()
	s.Until(host, "grep -E '^SET .*_containers|ERROR' /tmp/netdata | tail -n 3 | sort",
		fmt.Sprintf("SET 'healthy_containers' = %d\nSET 'running_containers' = %d\nSET 'unhealthy_containers' = 0\n", healthy, running))
}
