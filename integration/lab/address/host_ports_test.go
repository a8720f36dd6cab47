//go:build lab

package address

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

// The proxy runs on the manager and the worker. The spare node is internal at first, and becomes a candidate for the drain.
func TestAFloatingAddressServesHostPortsWithoutATaskOnItsHolder(t *testing.T) {
	t.Parallel()
	const adminPort = 9000
	s := newEmptySwarm(t)
	s.Must(manager, "ctl network create --ipv6 shop")
	s.setCandidates(worker)
	s.forEach(manager, "ctl swarm update --address-add address=$a,constraint=node.labels.edge==true")
	// The proxy does not start while its host has the file /tmp/proxy/broken.
	for _, host := range []string{manager, worker} {
		s.Must(host, "mkdir /tmp/proxy")
	}
	s.Must(manager, create+"--name proxy --mode global --constraint node.hostname!="+spare+" --publish mode=host,published=8080,target=80 "+
		`--mount type=bind,source=/tmp/proxy,target=/host --health-tcp 80 --health-start-interval 200ms --restart-delay 1s --env 'NODE={{.Node.Hostname}}' `+
		`alpine sh -c 'test ! -e /host/broken && echo $NODE >/tmp/index.html && httpd -p "[::]:80" -h /tmp && while test ! -e /host/broken; do sleep 0.1; done'`)
	s.Must(manager, create+"--name admin --network shop --constraint node.hostname=="+spare+" --publish mode=host,published=9000,target=80 "+server)
	s.await(s.heldBy(worker))
	s.await(s.servedBy(worker))

	s.step("the port of an internal node stays closed", func(s *swarm) {
		s.now(s.refuses(s.namespace(laptop), adminPort))
		s.forEach(manager, "ctl explain $a | grep 'port 9000 of service admin is closed'")
		c, err := s.dial(s.namespace(laptop), s.Hosts[spare].Address(), adminPort)
		s.check(err)
		s.check(c.Close())
	})
	s.step("a container on a node without a proxy gets an answer", func(s *swarm) {
		s.await(s.answersIn(s.container("admin", spare)))
		s.Must(spare, fmt.Sprintf("ctl network check admin %s:8080", s.addresses[0]))
		s.check(s.refuses(s.namespace(laptop), webPort)(s.Hosts[spare].Address()))
	})
	s.step("an update loses no request", func(s *swarm) {
		s.withoutLoss(func() { s.Must(manager, "ctl service update -q --env-add VERSION=2 proxy") })
	})
	s.step("the other proxy answers while that of the holder crashes", func(s *swarm) {
		s.Must(worker, "touch /tmp/proxy/broken")
		s.await(s.servedBy(manager))
		s.now(s.heldBy(worker))
		s.Must(worker, "rm /tmp/proxy/broken")
		s.await(s.servedBy(worker))
	})
	s.step("a drain moves the address to a node without a proxy", func(s *swarm) {
		s.Must(manager, "ctl service rm admin")
		s.setCandidates(worker, spare)
		s.Must(manager, "ctl node update --availability drain "+worker)
		s.now(s.heldBy(spare))
		s.now(s.servedBy(manager))
		s.forEach(manager, "ctl explain $a | grep 'port 8080 of service proxy is served, also through nodes without a task'")
	})
}

// withoutLoss checks that all requests of the laptop succeed during a change.
func (s *swarm) withoutLoss(change func()) {
	s.Helper()
	const pause = 20 * time.Millisecond
	ctx, cancel := context.WithCancel(s.Ctx)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	for _, a := range s.addresses {
		clients.Go(func() {
			for wait.Sleep(ctx, pause) {
				if _, err := s.get(s.namespace(laptop), a); err != nil {
					s.Errorf("a request to %s is lost: %v", a, err)
				}
			}
		})
	}
	change()
}
