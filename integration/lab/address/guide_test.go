//go:build lab

package address

import (
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/internal/testenv"
)

// code returns a block of the guide, with the address and the web server of the lab.
func (s *swarm) code(after string) string {
	s.Helper()
	block, err := guide.Code("../../../docs/how-to/one-address.md", after)
	s.check(err)
	return strings.NewReplacer("192.0.2.10", s.addresses[0].String(), "nginx", "--update-monitor 1s --stop-grace-period 1s "+server).Replace(block)
}

// follow runs the commands of a block. It repeats a request until a web server answers.
func (s *swarm) follow(after string) {
	s.Helper()
	for _, c := range guide.Commands(s.code(after)) {
		if c.Host == laptop {
			s.Until(c.Host, c.Line, "dev0")
		} else {
			s.Must(c.Host, c.Line)
		}
	}
}

func TestTheCommandsOfTheGuideWork(t *testing.T) {
	testenv.Need(t, "curl")
	t.Parallel()
	s := newEmptySwarm(t)
	s.follow("## On a LAN")
	s.follow("## Give clients a timeout")
	s.setCandidates(manager, worker)
	s.follow("## Ports with")
	s.follow("**The port is open at the address")
	s.Until(laptop, "curl -sm 5 http://"+s.addresses[0].String()+"/", "dev0")
	s.Until(laptop, "curl -sm 5 http://"+s.addresses[0].String()+":9000/; echo code $?", "code 7")
	s.follow("## In a cloud")
	s.Must(manager, "ctl node update --availability drain "+worker)
	s.Until(laptop, "curl -sm 5 http://dev02:8099/; echo code $?", "code 7")
	s.Until(laptop, "curl -sm 5 http://dev02:8080/", "dev0")

	s.follow("If the provider routes")
	s.Must(laptop, "ip route add 203.0.113.7 via "+s.Hosts[spare].Address().String())
	s.Until(laptop, "curl -sm 5 http://203.0.113.7:8080/", "dev0")
	s.Must(laptop, "curl -sm 5 http://203.0.113.7:8099/", spare)
	s.Must(laptop, "ip route replace 203.0.113.7 via "+s.Hosts[worker].Address().String())
	s.Until(laptop, "curl -sm 5 http://203.0.113.7:8080/", "dev0")
	s.Must(laptop, "curl -sm 5 http://203.0.113.7:8099/; echo code $?", "code 7") // the drained node fails the probe

	s.endDaemon(manager, syscall.SIGTERM)
	s.Must(laptop, "curl -sm 5 http://dev01:8099/ http://dev03:8099/", manager, spare)
}

func TestKeepalivedWorksAsInTheGuide(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	s := newEmptySwarm(t)
	s.addresses[1] = s.addresses[0] // the guide has only IPv4
	s.Must(manager, create+"--name web --mode global --publish 8080:80 "+server)
	for _, name := range []string{worker, spare} {
		s.check(s.Hosts[name].Install(s.Ctx, "keepalived"))
		s.Must(name, "echo '"+s.code("## With keepalived")+"' >/etc/keepalived/keepalived.conf && env -i /usr/sbin/keepalived")
	}
	s.await(s.heldByOneOf(worker, spare))
	s.await(s.servedBy(nodes...))
	holder := s.holders(s.addresses[0])[0]
	s.check(s.Hosts[holder].Kill())
	s.await(s.servedBy(manager, map[string]string{worker: spare, spare: worker}[holder]))
}
