//go:build lab

package networks

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
)

// TestContainersUseTheChosenPathBetweenHosts gives the hosts a second network, in which only the packets of containers
// travel.
func TestContainersUseTheChosenPathBetweenHosts(t *testing.T) {
	s := fixture.NewHosts(t, "m1", "w1")
	for i, name := range []string{"m1", "w1"} {
		s.Must(name, fmt.Sprintf("ip address add 10.98.0.%d/24 dev eth0", i+1))
	}
	s.MustExit("m1", "ctl swarm init --advertise-addr eth0 --data-path-addr eth7", 1, `data-path-addr "eth7": neither an IPv4 address nor an interface that has one`, "10.98.0.1 on eth0")
	s.Must("m1", "ctl swarm init --advertise-addr eth0 --data-path-addr 10.98.0.1")
	s.Must("w1", "ctl swarm join --data-path-addr 10.98.0.2 --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" 10.98.0.1")
	s.Must("m1", page)
	s.Must("w1", page)
	s.Must("m1", "ctl network create shop")
	s.Must("m1", create+"web --network shop --constraint node.hostname==w1 "+server)
	s.Must("m1", create+"probe --network shop --constraint node.hostname==m1 "+server)
	s.Until("m1", "ctl exec probe.1 timeout 3 wget -qO- http://web:8080/cgi-bin/who", "web-1 ")
	s.Must("m1", "ctl network check", "10.98.0.2")
	s.Must("w1", "ctl network check", "10.98.0.1")
}

func TestAPathThatLosesLargePacketsIsAFaultWhoseCommandMendsIt(t *testing.T) {
	for _, encryption := range []string{"on", "off"} {
		t.Run(encryption, func(t *testing.T) {
			s := fixture.NewHosts(t, "m1", "w1")
			s.Patience = 2 * time.Minute
			s.Must("m1", "ctl swarm init --advertise-addr eth0 --data-path-encryption "+encryption)
			s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1")
			for _, name := range []string{"m1", "w1"} {
				s.Must(name, "ethtool -K eth0 tso off gso off gro off tx-udp-segmentation off") // or the rule would see whole bundles
			}
			s.Must("m1", create+"web --constraint node.hostname==w1 -p 8080:80 --init alpine sh -c 'head -c 300000 /dev/urandom >/tmp/big; exec httpd -f -h /tmp'")
			const fetch = "curl -fsS -m 3 -o /dev/null m1:8080/big && echo whole"
			s.Until("m1", fetch, "whole")
			s.Must("m1", "nft 'add table inet hole; add chain inet hole in { type filter hook prerouting priority -500; }; "+
				"add rule inet hole in iifname eth0 meta l4proto udp meta length > 1400 drop'")
			const mend = "ctl swarm update --data-path-mtu "
			s.Until("m1", "ctl explain; true", mend)
			s.Must("m1", "$(ctl explain | grep -om1 '"+mend+"[0-9]*')")
			s.Until("m1", fetch, "whole")
			s.Until("m1", "ctl explain; true", "All services are running")
		})
	}
}
