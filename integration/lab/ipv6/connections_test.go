//go:build lab

package ipv6

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/testenv"
)

// shop is a stack whose service web has a task on each of three nodes. When such a task is stopped, it finishes the open
// connections.
const shop = `cat >/tmp/shop.yml <<'END'
services:
  web:
    image: alpine
    command: ["sh", "-c", "mkdir /www && echo web >/www/name && httpd -f -p '[::]:8080' -h /www & trap \"kill $$!; sleep 1; exit 0\" TERM; wait"]
    healthcheck: {test: "grep -q :1F90 /proc/net/tcp6", start_interval: 100ms}
    networks: [front]
    ports: ["8080:8080"]
    stop_grace_period: 5s
    deploy: {replicas: 3, update_config: {monitor: 1s}, placement: {max_replicas_per_node: 1}}
  caller:
    image: alpine
    command: sleep 1d
    stop_signal: KILL
    networks: [front, back]
    deploy: {placement: {constraints: [node.hostname==w1]}}
networks:
  front: {enable_ipv6: true}
  back: {internal: true}
END
`

// deploy is the command that deploys the stack.
const deploy = "ctl stack deploy --resolve-image never -c /tmp/shop.yml shop"

// TestServicesOverIPv6 checks that the clients of a service notice over IPv6 no more of changes and failures than over IPv4.
func TestServicesOverIPv6(t *testing.T) {
	testenv.Long(t)
	nodes := []string{"m1", "w1", "w2"}
	s := fixture.NewHosts(t, nodes...)
	outside, err := s.Lab.Host("outside")
	if err := errors.Join(err, outside.Boot(s.Ctx)); err != nil {
		t.Fatal(err)
	}
	s.Hosts["outside"] = outside
	for i, name := range append(nodes, "outside") {
		s.Must(name, fmt.Sprintf("ip -6 address add fd99::%d/64 dev eth0 nodad", i+1))
	}
	s.Must("m1", "ctl swarm init --lease 2m")
	for _, name := range nodes[1:] {
		s.Must(name, "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	}
	s.Must("m1", shop+deploy, "converged")
	if r := s.Run("m1", deploy); r.Code != 0 || r.Stdout != "" || strings.Contains(r.Stderr, "warning") || !strings.Contains(r.Stderr, "nothing has changed") {
		t.Errorf("the second deployment: exit code %d, %q; want no changes and no warning", r.Code, r.Stdout+r.Stderr)
	}

	virtual := strings.TrimSpace(s.Must("m1", "ctl network inspect -f '{{.Services.shop_web.VIP}}' shop_front"))
	virtual = netip.AddrPortFrom(containerip.ToIPv6(netip.MustParseAddr(virtual)), 8080).String()
	caller := s.Hosts["w1"].MachinePath("/run/skep/netns/" + strings.TrimSpace(s.Must("m1", "ctl service ps -q --no-trunc shop_caller")))
	client := outside.MachinePath("/proc/1/ns/net")
	inside, published := startClient(s, caller, virtual), startClient(s, client, "[fd99::2]:8080")
	all := []*httpClient{inside, published, startClient(s, client, "[fd99::1]:8080")}
	s.Must("m1", "ctl exec shop_caller.1 nslookup -type=aaaa web", "fd79:3125:81da::")
	open, err := connect(caller, virtual)
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()

	w1 := s.Hosts["w1"]
	for _, x := range []struct {
		name   string
		change func() error
		seen   []*httpClient // the clients that may lose requests for a moment
	}{
		{"the daemon of a node is killed", func() error { return w1.KillDaemon(s.Ctx) }, nil},
		{"it starts again", func() error { return w1.StartDaemon(s.Ctx) }, nil},
		{"an open connection has survived all that", func() error { return request(open) }, nil},
		{"all tasks are replaced", func() error { replaceAll(s); return nil }, nil},
		{"a task is removed", func() error { s.Must("m1", "ctl service scale shop_web=2"); return nil }, nil},
		{"a node disappears", s.Hosts["w2"].Unplug, all},
	} {
		began := time.Now()
		if err := x.change(); err != nil {
			t.Fatalf("%s: %v", x.name, err)
		}
		for _, c := range all {
			if slices.Contains(x.seen, c) {
				lost := c.recovers(s)
				t.Logf("%s: the client of %s lost %d requests, and works after %v", x.name, c.address, lost, time.Since(began).Round(100*time.Millisecond))
			} else {
				c.works(s, x.name)
			}
		}
	}
}

// replaceAll replaces the three tasks of shop_web. Each one has its own time limit.
func replaceAll(s *fixture.Stage) {
	s.Helper()
	s.Must("m1", "ctl service update -d --force shop_web")
	for slot := 1; slot <= 3; slot++ {
		s.Until("m1", fmt.Sprintf("ctl service ps --format '{{.CurrentState}}' --filter name=shop_web.%d shop_web", slot), "Shutdown")
	}
	s.Until("m1", "ctl service inspect -f '{{.UpdateStatus.State}}' shop_web", "completed")
}
