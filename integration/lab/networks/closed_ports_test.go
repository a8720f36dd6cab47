//go:build lab

package networks

import "github.com/skep-project/skep/integration/internal/lab"

// closePortsWithoutManager removes a port just after w2 has lost its connection to the manager, while w2 still counts as Ready. The task
// runs on w2, because another node would refuse the connections that w2 forwards.
func closePortsWithoutManager(s *swarm) {
	answers := func(host, port string) bool {
		_, err := s.outside().ask(s.port(host, port), "")
		return err == nil
	}
	s.Must("m1", create+"till --network shop --publish 8083:8080 --constraint node.hostname==w2 "+server)
	s.converges(5)
	s.startClient(s.outside(), s.port("w2", "8083"), "").recovers(s)
	if err := s.Lab.Partition(s.Ctx, s.Hosts["m1"], s.Hosts["w2"], lab.Both); err != nil {
		s.Fatal(err)
	}
	s.MustExit("m1", "ctl service update -q --publish-rm 8080 till 2>&1", 4, "can still be open on w2;")
	if answers("w1", "8083") || !answers("w2", "8083") {
		s.Error("want the port closed on w1, and open on w2")
	}
	if err := s.Lab.Heal(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Until("m1", "ctl service update -q till && echo closed", "closed\n")
	if answers("w2", "8083") {
		s.Error("the command has succeeded, and the port is open on w2")
	}
	s.Must("m1", "ctl service rm till")
}
