//go:build lab

package ipv6

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// TestClientsReachAPortOverIPv6 uses hosts that get IPv6 addresses after their daemons have started, and nodes that
// advertise these addresses.
func TestClientsReachAPortOverIPv6(t *testing.T) {
	s := fixture.NewHosts(t, "m1", "w1", "client")
	for i, name := range []string{"m1", "w1", "client"} {
		s.Must(name, fmt.Sprintf("ip -6 address add fd99::%d/64 dev eth0 nodad", i+1))
	}
	s.Must("m1", "ctl swarm init --advertise-addr fd99::1")
	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" [fd99::1]:2377")
	s.Must("w1", `mkdir -p /tmp/srv/cgi-bin && cd /tmp/srv/cgi-bin && `+
		`printf '#!/bin/sh\necho Content-type: text/plain; echo; echo client $REMOTE_ADDR\n' >who && chmod 755 who`)
	s.Must("m1", "ctl service create -q --no-resolve-image --name site --publish 8080:80 --constraint node.hostname==w1 "+
		"--mount type=bind,source=/tmp/srv,target=/srv,readonly alpine httpd -f -p '[::]:80' -h /srv")
	for _, node := range []string{"[fd99::1]", "[fd99::2]"} {
		s.Until("client", "timeout 3 busybox wget -qO- http://"+node+":8080/cgi-bin/who", "client [fd99::3]\n")
	}
	s.Until("m1", "timeout 3 busybox wget -qO- http://[::1]:8080/cgi-bin/who", "client [fd")
	s.Must("m1", "ctl network check")
	s.Must("m1", "ctl node inspect -f '{{.Status.Addr}}' w1", "fd99::2")

	s.Must("m1", "ctl network create --ipv6 shop")
	s.Must("m1", "ctl service create -q --no-resolve-image --name web --network shop --constraint node.hostname==w1 "+
		"--mount type=bind,source=/tmp/srv,target=/srv,readonly alpine httpd -f -p '[::]:80' -h /srv")
	s.Must("m1", "ctl service create -q --no-resolve-image --name probe --network shop --constraint node.hostname==m1 alpine sleep 1d")
	s.Until("m1", "ctl exec probe.1 nslookup -type=aaaa tasks.web", "fd79:3125:81da::")
	address, _, _ := strings.Cut(s.Must("m1", `ctl network inspect -f '{{range .Containers}}{{if eq .Name "web.1"}}{{.IPv6Address}}{{end}}{{end}}' shop`), "/")
	s.Until("m1", "ctl exec probe.1 timeout 3 busybox wget -qO- 'http://["+address+"]/cgi-bin/who'", "client [fd79:3125:81da::")
	s.Must("m1", "ctl network check probe.1 "+address)
	s.Must("m1", "ctl service rm site web probe")
	s.Must("m1", "ctl network rm shop")
	for _, node := range []string{"m1", "w1"} {
		s.Until(node, "cat /proc/sys/net/ipv6/conf/all/forwarding", "0\n")
		s.Until(node, "nft list tables ip6", "")
	}
}

// TestContainersReachEachOtherOverIPv6 has a node that other hosts reach only over IPv6. Its IPv4 address, which it needs for
// the lab's registry, is on another interface.
func TestContainersReachEachOtherOverIPv6(t *testing.T) {
	s := fixture.NewHosts(t, "m1", "w1")
	for i, name := range []string{"m1", "w1"} {
		s.Must(name, fmt.Sprintf("ip -6 address add fd99::%d/64 dev eth0 nodad", i+1))
	}
	s.Must("w1", `address=$(ip -4 -o address show dev eth0 | awk '{print $4}') && gateway=$(ip -4 route show default | awk '{print $3}') &&
		ip link add other type bridge && ip link set other up && ip address del $address dev eth0 && ip address add ${address%/*}/32 dev other &&
		ip route add $gateway dev eth0 src ${address%/*} && ip route add default via $gateway src ${address%/*}`)
	s.Must("m1", "ctl swarm init --advertise-addr fd99::1")
	s.Must("w1", "ctl swarm join --advertise-addr fd99::2 --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" [fd99::1]:2377")
	s.Must("m1", "ctl network create shop")
	for service, node := range map[string]string{"one": "m1", "two": "w1"} {
		s.Must("m1", fmt.Sprintf("ctl service create -q --no-resolve-image --name %s --network shop --constraint node.hostname==%s "+
			"alpine sh -c 'mkdir -p /www && echo %s >/www/name && exec httpd -f -p 80 -h /www'", service, node, service))
	}
	s.Until("m1", "ctl exec one.1 timeout 3 busybox wget -qO- http://two/name", "two")
	s.Until("m1", "ctl exec two.1 timeout 3 busybox wget -qO- http://one/name", "one")
	s.Must("m1", "ctl network check", "fd99::2")
	s.Must("w1", "ctl network check", "fd99::1")
	s.Must("m1", "ctl swarm update --data-path-encryption off")
	s.Must("m1", "ctl service create -q -d --no-resolve-image --name three --network shop --constraint node.hostname==w1 alpine sleep 1d")
	s.Until("m1", "ctl service ps --no-trunc three", "1 has no IPv4 address, which networks without encryption need")
	s.Must("m1", "ctl explain three", "three.1: no suitable node among 2 (", "\n  w1 has no IPv4 address, which networks without encryption need\n", "next: ctl explain w1\n")
	s.MustExit("m1", "ctl network check", 1, "(fd99::2) has no IPv4 address, and hosts exchange unencrypted packets only over IPv4")
}
