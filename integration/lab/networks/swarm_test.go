//go:build lab

package networks

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// waitLimit limits each wait for answers. The longest one is for a repair by the daemon.
const waitLimit = 45 * time.Second

// A swarm is a manager, m1, and two workers, w1 and w2, with these services:
//   - web has a task on each node and the published port 8080;
//   - api is on w1, in the networks vault and shop, where it also has the name backend, with the published ports 8081 and
//     8053, which is for UDP;
//   - db has two tasks on w2, only in the internal network vault, and no virtual address;
//   - monitor is on w2, reaches no other container, and has port 9090 of its host.
//
// The host outside belongs to no swarm.
type swarm struct {
	*fixture.Stage
	wire *wire
}

const services = `
ctl network create shop && ctl network create --internal vault &&
` + create + `web --network shop --publish 8080:8080 --replicas 3 --replicas-max-per-node 1 ` + server + ` &&
` + create + `api --network vault --network name=shop,alias=backend --publish 8081:8080 --publish 8053:8053/udp --constraint node.hostname==w1 ` + server + ` &&
` + create + `db --network vault --endpoint-mode dnsrr --replicas 2 --constraint node.hostname==w2 ` + server + ` &&
` + create + `monitor --network isolated --publish published=9090,target=8080,mode=host --constraint node.hostname==w2 ` + server

func newSwarm(t *testing.T) *swarm {
	t.Helper()
	s := &swarm{fixture.NewHosts(t, "m1", "w1", "w2"), readWire(t)}
	// A node that has no connection to the manager for some seconds keeps its tasks.
	s.Must("m1", "ctl swarm init --data-path-encryption on --lease 2m")
	s.join("w1")
	s.join("w2")
	outside, err := s.Lab.Host("outside")
	if err == nil {
		err = outside.Boot(s.Ctx)
	}
	if err != nil {
		t.Fatal(err)
	}
	s.Hosts["outside"] = outside
	for name := range s.Hosts {
		s.Must(name, page)
	}
	s.Must("outside", "WHO=outside busybox httpd -p 0.0.0.0:8080 -h /tmp/srv")
	s.Must("m1", services)
	s.converges(4)
	return s
}

func (s *swarm) join(host string) {
	s.Helper()
	token := strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))
	s.Must(host, "ctl swarm join --token "+token+" m1:2377")
}

// create creates a service with the name and flags that follow.
const create = "ctl service create -q -d --no-resolve-image --update-monitor 1s --name "

// page creates a page on a host that shows the name of the server, the address of the client and
// its query.
const page = `mkdir -p /tmp/srv/cgi-bin && cd /tmp/srv/cgi-bin && ` +
	`printf '#!/bin/sh\necho Content-type: text/plain; echo; echo $WHO $REMOTE_ADDR $QUERY_STRING\n' >who && chmod 755 who`

// server is the image and command of an HTTP server with the page. Its task gets connections once it listens
// at port 8080, which is 1F90 in hexadecimal. When it is stopped, it accepts no new connection and
// finishes the open ones.
const server = `--health-cmd 'grep -q :1F90 /proc/net/tcp' --health-start-interval 100ms --env 'WHO={{.Service.Name}}-{{.Task.Slot}}' --mount type=bind,source=/tmp/srv,target=/srv,readonly --stop-grace-period 5s ` +
	`alpine sh -c 'httpd -f -p 0.0.0.0:8080 -h /srv & trap "kill $!; sleep 1; exit 0" TERM; wait'`

// converges waits until all tasks of all services run.
func (s *swarm) converges(services int) {
	s.Helper()
	s.Until("m1", `ctl service ls --format '{{.Replicas}}' | awk -F/ '$1+0 == $2+0 { n++ } END { print n+0, "of", NR }'`, fmt.Sprintf("%d of %d\n", services, services))
}

// A container is that of a task, with its address in a network.
type container struct {
	place
	address string
}

// at returns the address of a port of the container.
func (c container) at(port string) string { return c.address + ":" + port }

// container returns the container of a task of a service on a host.
func (s *swarm) container(network, service, host string) container {
	s.Helper()
	const format = `{{range $id, $c := .Containers}}{{$c.Node}} {{$c.Name}} {{$id}} {{$c.IPv4Address}}{{println}}{{end}}`
	for line := range strings.Lines(s.Must("m1", "ctl network inspect -f '"+format+"' "+network)) {
		if f := strings.Fields(line); len(f) == 4 && f[0] == host && strings.HasPrefix(f[1], service+".") {
			address, _, _ := strings.Cut(f[3], "/")
			return container{place(s.Hosts[host].MachinePath("/run/skep/netns/" + f[2])), address}
		}
	}
	s.Fatalf("no task of %s on %s is in the network %s", service, host, network)
	return container{}
}

// virtual returns the address and port of a service in a network.
func (s *swarm) virtual(network, service string) string {
	s.Helper()
	return strings.TrimSpace(s.Must("m1", "ctl network inspect -f '{{.Services."+service+".VIP}}' "+network)) + ":8080"
}

// port returns the address of a port of a host.
func (s *swarm) port(host, port string) string { return s.Hosts[host].Address().String() + ":" + port }

// outside returns the host that belongs to no swarm.
func (s *swarm) outside() place { return hostPlace(s.Hosts["outside"]) }
