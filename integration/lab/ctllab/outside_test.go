//go:build lab

package ctllab

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

// firewalls makes the machine refuse forwarded packets, as Docker does with either kind of iptables.
const firewalls = `nft 'add table ip filter; add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }' && iptables-legacy -P FORWARD DROP`

// TestTheOneFileRunsContainersThatReachTheOutside also pulls the image from there.
func TestTheOneFileRunsContainersThatReachTheOutside(t *testing.T) {
	m := newMachine(t, "server")
	m.installOneFile()
	server, own := m.startServer(), m.Hosts["machine"].Address().String()
	m.must(firewalls)
	m.must("mkdir -p /run/systemd/resolve && echo nameserver 127.0.0.53 >/etc/resolv.conf && echo nameserver " + server + " >/run/systemd/resolve/resolv.conf")
	before := m.state()

	m.must("/tmp/skep_linux lab up --managers 1 one && ctl lab use one")
	const ask = "busybox wget -qO- http://server.example:8000"
	m.must("ctl lab sh one "+ask, "you are "+own)
	m.must("ctl lab sh one busybox ping -c 1 server.example", "1 packets received")
	m.must("ctl network create shop && ctl service create --detach --name ask --mode replicated-job --network shop alpine " + ask)
	m.until("ctl service logs ask", "you are "+own)
	m.must("ctl lab sh one sh -c 'ls -l /proc/*/exe; true'", "/var/lib/skep/runtime/")

	m.must("nft flush ruleset && iptables-legacy -P FORWARD ACCEPT") // as a firewall that reloads
	m.until("nft list ruleset", "masquerade")
	m.must("ctl lab sh one "+ask, "you are "+own)
	m.checkNoRouter(own)

	m.must(firewalls + " && ctl lab down")
	m.wantState(before)
}

// checkNoRouter checks that the server reaches neither a host nor another network through the machine. It counts the packets that
// leave the machine, because an answer can fail for other reasons.
func (m machine) checkNoRouter(own string) {
	m.Helper()
	host := strings.TrimSpace(m.must("ctl lab ls --format '{{.Address}}'"))
	m.must(`ip link add lan type veth peer name far && ip address add 192.0.2.1/24 dev lan && ip link set lan up && ip link set far up &&
		nft 'add table ip probe; add chain ip probe in { type filter hook forward priority -10; }; add chain ip probe out { type filter hook forward priority 10; }
		add rule ip probe in icmp type echo-request counter; add rule ip probe out icmp type echo-request counter'`)
	for _, target := range []string{host, "192.0.2.2"} {
		m.MustExit("server", fmt.Sprintf("ip route add %[1]s via %[2]s && busybox ping -c 1 -W 1 %[1]s", target, own), 1, "0 packets received")
	}
	m.must("nft list chain ip probe in", "packets 2 ")
	m.must("nft list chain ip probe out", "packets 0 ")
	m.must("nft delete table ip probe && ip link delete lan")
}

// installOneFile replaces the package by the one file, which has another name than ctl.
func (m machine) installOneFile() {
	m.Helper()
	bundle, err := os.ReadFile(testenv.Built(m, "SKEP_BUNDLE"))
	if err != nil {
		m.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(m.Hosts["machine"].Dir(), "bundle"), bundle, 0o600); err != nil {
		m.Fatal(err)
	}
	m.must("cat /run/package/ctl /run/skep-lab/host/bundle >/tmp/skep_linux && chmod +x /tmp/skep_linux && umount /run/package && ln -sf /tmp/skep_linux /run/skep-lab/bin/ctl")
}

// startServer boots the host "server" and returns its address. Its name server answers each name with that address. Its web server answers
// with the address of the client.
func (m machine) startServer() string {
	m.Helper()
	h := m.Hosts["server"]
	var web net.Listener
	var names net.PacketConn
	err := h.Boot(m.Ctx)
	if err == nil {
		err = lab.Within(h.MachinePath("/proc/1/ns/net"), func() (err error) {
			if web, err = net.Listen("tcp4", ":8000"); err == nil {
				names, err = net.ListenPacket("udp4", ":53")
			}
			return err
		})
	}
	if err != nil {
		m.Fatal(err)
	}
	m.Cleanup(func() { _, _ = web.Close(), names.Close() })
	go http.Serve(web, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, "you are %s\n", r.RemoteAddr) }))
	go answerNames(names, h.Address())
	return h.Address().String()
}

// answerNames answers each question for an IPv4 address, and others with no record.
func answerNames(conn net.PacketConn, address netip.Addr) {
	const header, typeAndClass, typeA = 12, 4, 1
	for query := make([]byte, 1500); ; {
		n, client, err := conn.ReadFrom(query)
		if err != nil {
			return
		}
		end := header + slices.Index(query[header:n], 0) + 1 + typeAndClass
		answer := slices.Concat(query[:2], []byte{0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[header:end])
		if query[end-3] == typeA {
			answer[7] = 1 // the number of records
			answer = slices.Concat(answer, []byte{0xc0, header, 0, typeA, 0, 1, 0, 0, 0, 60, 0, 4}, address.AsSlice())
		}
		conn.WriteTo(answer, client)
	}
}
