//go:build lab

package hosts

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
)

const (
	// listCheckedProblems prints the checks that the host does not pass, except the one that depends on the kernel of this machine.
	listCheckedProblems = `ctl host check --format '{{range .Checks}}{{if and (ne .Status "works") (ne .Name "encryption")}}{{.Name}}={{.Status}} {{end}}{{end}}'`
	// describeCheckedHost prints what a check could change.
	describeCheckedHost = "ip -o link; ip rule; nft list ruleset; cat /proc/mounts; ls -A /run /tmp /var/lib/skep /sys/fs/cgroup/*/"
	// hideMemoryCgroup makes a host look like one that has booted with cgroup_disable=memory.
	hideMemoryCgroup = `if [ -e /sys/fs/cgroup/memory ]; then umount -l /sys/fs/cgroup/memory; else
	sed 's/memory//' /sys/fs/cgroup/cgroup.controllers >/run/controllers && mount --bind /run/controllers /sys/fs/cgroup/cgroup.controllers; fi`
)

func wantCheckedProblems(s *fixture.Stage, host, want string) {
	s.Helper()
	code := 0
	if strings.Contains(want, "=broken") {
		code = 1
	}
	if got := strings.TrimSpace(s.MustExit(host, listCheckedProblems, code)); got != want {
		s.Errorf("%s: got the problems %q, want %q:\n%s", host, got, want, s.Run(host, "ctl host check").Stdout)
	}
}

func TestTheProblemsOfAHostAreKnownBeforeItsFirstTask(t *testing.T) {
	s := fixture.NewHostsWithoutPower(t, "m1", "pi")
	s.Patience = time.Minute
	for _, h := range s.Hosts {
		if err := h.Boot(s.Ctx); err != nil {
			t.Fatal(err)
		}
	}

	// Without a daemon.
	before := s.Must("m1", describeCheckedHost)
	s.Must("m1", "ctl host check", "networks         works\n", "can run Skep")
	wantCheckedProblems(s, "m1", "")
	if after := s.Must("m1", describeCheckedHost); after != before {
		t.Errorf("the check has changed the host from\n%s\nto\n%s", before, after)
	}
	s.MustExit("m1", "cp $(command -v ctl) /tmp/ && chmod 755 /tmp/ctl && setpriv --reuid 1000 --regid 1000 --clear-groups /tmp/ctl host check", 1,
		"containers       not checked: it needs root", "networks         not checked", "run the command with sudo")
	s.Must("pi", hideMemoryCgroup+" && ip link add vpn up type vxlan id 7 dstport 51820 && busybox httpd -p 7946")
	wantCheckedProblems(s, "pi", "memory-limits=limited data-port=broken volume-port=limited")

	for name, h := range s.Hosts {
		if err := h.StartDaemon(s.Ctx); err != nil {
			t.Fatal(err)
		}
		s.Until(name, "ctl info", "Swarm: inactive")
	}
	if out := s.Must("m1", "ctl swarm init 2>&1"); strings.Contains(out, "host check") {
		t.Errorf("a host without problems has warnings:\n%s", out)
	}
	token := strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))
	s.Must("pi", fmt.Sprintf("ctl swarm join --token %s %s 2>&1 >/dev/null", token, s.Hosts["m1"].Address()),
		"warning: host check memory-limits: works without memory limits", "VXLAN link uses UDP port 51820", "uses TCP port 7946")
	s.Must("pi", "ip link delete vpn")
	s.Until("m1", "ctl node ls --format '{{.Hostname}}={{.Faults}}.'", "m1=.\npi=no_memory_limits,host_limited.\n")

	const create = "ctl service create --no-resolve-image --limit-memory 64M "
	s.Must("m1", create+"-q --name spread --replicas 2 --publish 8080:80 alpine httpd -f")
	if got := s.Must("m1", "ctl service ps spread --format '{{.Node}}'"); got != "m1\nm1\n" {
		t.Errorf("got tasks on %q, want both on m1", got)
	}
	s.Must("m1", create+"--detach --name pinned --constraint node.hostname==pi alpine sleep 1d")
	s.Until("m1", "ctl service ps --no-trunc pinned", "1 cannot limit memory, see ctl node inspect pi")

	// Beside a daemon that has the ports.
	s.Must("m1", "grep -q :CA6C /proc/net/udp /proc/net/udp6")
	wantCheckedProblems(s, "m1", "")
}

func TestPublishedPortsHaveIPv6OnAHostWithoutTheFileOfProtocols(t *testing.T) {
	s := fixture.NewHostsWithoutPower(t, "m1")
	s.Patience = time.Minute
	m1 := s.Hosts["m1"]
	if err := m1.Boot(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.Must("m1", "rm -f /etc/protocols /etc/services")
	for _, err := range []error{m1.AddIPv6(s.Ctx), m1.StartDaemon(s.Ctx)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	s.Until("m1", "ctl info", "Swarm: inactive")
	s.Must("m1", "ctl swarm init --advertise-addr "+m1.Address().String())
	s.Must("m1", "ctl service create -q --no-resolve-image --name web --publish 8080:80 alpine sh -c 'mkdir /www && echo served >/www/page && exec httpd -f -h /www'")
	for _, address := range []string{m1.Address().String(), "[" + m1.IPv6Address().String() + "]"} {
		s.Until("m1", "busybox timeout 2 busybox wget -Y off -qO- http://"+address+":8080/page", "served")
	}
}
