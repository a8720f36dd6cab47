//go:build lab

package networks

import (
	"net"
	"os"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

// TestAHostShutsDownWithoutALoss shuts a host down while clients connect. Connections that are opened while
// its containers stop must not pass through it, because they would end with the host.
func TestAHostShutsDownWithoutALoss(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t)
	// This server ignores its stop signal, so the shutdown takes as long as the grace period.
	s.Must("m1", create+`slow --network shop --publish 8083:8080 --replicas 2 --replicas-max-per-node 1 --constraint node.role==worker `+
		`--health-cmd 'grep -q :1F90 /proc/net/tcp' --health-start-interval 100ms --mount type=bind,source=/tmp/srv,target=/srv,readonly `+
		`--stop-grace-period 8s alpine httpd -f -p 0.0.0.0:8080 -h /srv`)
	s.converges(5)
	inside, stopping := s.container("shop", "api", "w1").place, s.container("shop", "slow", "w2")
	virtual := s.virtual("shop", "slow")
	clients := []*client{s.startClient(inside, virtual, ""), s.startClient(s.outside(), s.port("m1", "8083"), "")}
	for _, c := range clients {
		c.works(s, 10)
	}

	w2 := s.Hosts["w2"]
	if !s.signal("w2", "daemon", "PWR") {
		t.Fatal("w2 has no daemon")
	}
	for _, name := range []string{"m1", "w1"} {
		s.Until(name, "nsenter --net=/run/skep/netns/router nft list map ip skep backends | grep -wF "+stopping.address, "")
	}
	if _, err := os.Stat(string(stopping.place)); err != nil {
		t.Errorf("the other hosts sent connections to w2 until its container had ended: %v", err)
	}
	var open []net.Conn
	for range 10 { // with two tasks, one of a thousand attempts would not find the one on w2
		c, err := inside.dial(net.Dialer{}, virtual)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		open = append(open, c)
	}
	s.Until("w2", "pgrep -f '[c]tl daemon' || true", "")
	if err := w2.Kill(); err != nil {
		t.Fatal(err)
	}
	for _, c := range open {
		if _, err := request(c, ""); err != nil {
			t.Errorf("a connection from the time of the shutdown: %v", err)
		}
	}
	for _, c := range clients {
		c.works(s, 10)
	}
	s.Must("m1", "ctl explain w2", "w2: it is down", "\n  host going down\n")
}
