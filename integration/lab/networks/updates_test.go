//go:build lab

package networks

import (
	"context"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

// update replaces all tasks of a service with a published port while clients connect.
func update(s *swarm) { s.updateWeb(s.startClients()) }

// TestManyUpdatesLoseNoConnection finds losses that are rare.
func TestManyUpdatesLoseNoConnection(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t)
	ctx, stop := context.WithTimeout(t.Context(), 15*time.Minute) // an update takes 15 to 30 s
	t.Cleanup(stop)
	s.Ctx = ctx
	clients := s.startClients()
	for range 15 {
		s.updateWeb(clients)
	}
	s.wire.isEncrypted(s)
}

// startClients starts clients of the service web: one in the network, and one outside the swarm for each
// node.
func (s *swarm) startClients() []*client {
	s.Helper()
	clients := []*client{s.startClient(s.container("shop", "api", "w1").place, s.virtual("shop", "web"), secret)}
	for _, node := range []string{"m1", "w1", "w2"} {
		clients = append(clients, s.startClient(s.outside(), s.port(node, "8080"), ""))
	}
	return clients
}

func (s *swarm) updateWeb(clients []*client) {
	s.Helper()
	s.Must("m1", "ctl service update -q --force web")
	for _, c := range clients {
		c.worksWithAll(s, "web")
	}
}

// updateWithoutManager updates a service on w1 while w2 has no connection to the manager. The clients
// connect through w2, which sends them to the tasks that it knows, also after these have ended. w1 passes them
// on to the new tasks. These connections stay open when w2 has the news.
func updateWithoutManager(s *swarm) {
	s.Must("m1", create+"cart --network shop --publish 8082:8080 --replicas 2 --constraint node.hostname==w1 "+server)
	s.converges(5)
	inside := s.startClient(s.container("shop", "web", "w2").place, s.virtual("shop", "cart"), secret)
	outside := s.startClient(s.outside(), s.port("w2", "8082"), "")
	inside.works(s, 10)
	outside.works(s, 10)
	if err := s.Lab.Partition(s.Ctx, s.Hosts["m1"], s.Hosts["w2"], lab.Both); err != nil {
		s.Fatal(err)
	}
	s.Until("m1", "ctl explain w2", "w2: no contact for ")
	s.Must("m1", "ctl service update -q --force cart")
	inside.works(s, 10)
	outside.works(s, 10)
	finish := []func(){inside.open(s, 10), outside.open(s, 10)}
	if err := s.Lab.Heal(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Until("w2", "nsenter --net=/run/skep/netns/router nft list map ip skep backends", s.container("shop", "cart", "w1").address)
	for _, finish := range finish {
		finish()
	}
	inside.works(s, 10)
	outside.works(s, 10)
	s.Must("m1", "ctl service rm cart")
}

// leaveNetwork moves the only task of a service from w1 to m1 while w2 has no connection to the manager. The client on w2
// still connects to w1, which has no task in the network any more.
func leaveNetwork(s *swarm) {
	s.Must("m1", "ctl network create yard")
	s.Must("m1", create+"caller --network yard --constraint node.hostname==w2 alpine sleep 1d")
	s.Must("m1", create+"moving --network yard --constraint node.hostname==w1 --update-order start-first "+server)
	s.converges(6)
	c := s.startClient(s.container("yard", "caller", "w2").place, s.virtual("yard", "moving"), secret)
	c.works(s, 10)
	if err := s.Lab.Partition(s.Ctx, s.Hosts["m1"], s.Hosts["w2"], lab.Both); err != nil {
		s.Fatal(err)
	}
	s.Must("m1", "ctl service update -q --constraint-rm node.hostname==w1 --constraint-add node.hostname==m1 moving")
	s.Until("w1", "ls /run/skep/netns | wc -l", "3\n") // those of web and api, and the router
	c.works(s, 10)
	if err := s.Lab.Heal(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Until("w2", "nsenter --net=/run/skep/netns/router nft list map ip skep backends", s.container("yard", "moving", "m1").address)
	c.works(s, 10)
	s.Must("m1", "ctl service rm caller moving && ctl network rm yard")
}
