//go:build lab

package hosts

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/testenv"
)

// TestNetworksWorkWithTheOldestNft has two nodes with nftables 0.9.8, and a client.
func TestNetworksWorkWithTheOldestNft(t *testing.T) {
	testenv.Long(t)
	s := newOldNftSwarm(t)
	const (
		create = "ctl service create -q --no-resolve-image --network shop --stop-grace-period 1s "
		// The page of this web server is the name of its node.
		server = ` --env 'NODE={{.Node.Hostname}}' alpine sh -c 'echo $NODE >/tmp/index.html; exec httpd -f -p "[::]:8000" -h /tmp'`
	)
	floating := s.Lab.SpareAddresses(0)
	s.Must("m1", "ctl network create --ipv6 shop")
	s.Must("m1", create+"--name web --mode global --publish 8080:8000"+server)
	s.Must("m1", create+"--name edge --constraint node.hostname==w1 --publish mode=host,published=9000,target=8000"+server)
	for _, a := range floating {
		s.Must("m1", "ctl swarm update --address-add address="+a.String())
	}
	m1, w1 := s.Hosts["m1"], s.Hosts["w1"]

	t.Run("names and virtual addresses", func(t *testing.T) {
		s := oldNftSwarm{s.In(t)}
		s.gets("m1", "ctl exec edge.1", "web:8000", "m1 w1")
		s.gets("m1", "ctl exec edge.1", "edge:8000", "w1")
	})
	servesPorts := func(t *testing.T) {
		s := oldNftSwarm{s.In(t)}
		for _, a := range []netip.Addr{m1.Address(), m1.IPv6Address()} {
			s.gets("client", "", netip.AddrPortFrom(a, 8080).String(), "m1 w1")
			s.isRefused("client", "", netip.AddrPortFrom(a, 9000).String())
		}
		for _, a := range []netip.Addr{w1.Address(), w1.IPv6Address(), floating[0], floating[1]} {
			s.gets("client", "", netip.AddrPortFrom(a, 8080).String(), "m1 w1")
			s.gets("client", "", netip.AddrPortFrom(a, 9000).String(), "w1")
		}
		for _, a := range floating {
			s.isRefused("client", "", netip.AddrPortFrom(a, 2377).String())
		}
	}
	t.Run("published ports, host ports and floating addresses", servesPorts)
	t.Run("teams", func(t *testing.T) {
		s := oldNftSwarm{s.In(t)}
		for _, team := range []string{"blog", "bank"} {
			s.Must("m1", "ctl team create --allow network=shop "+team)
			s.Must("m1", create+"--name "+team+"_app --userns private --limit-memory 64M"+server)
		}
		prefix := s.Must("m1", `ctl network inspect -f '{{range .Containers}}{{if eq .Name "bank_app.1"}}{{.IPv4Address}}{{end}}{{end}}' shop`)
		bank, _, _ := strings.Cut(prefix, "/")
		s.gets("m1", "ctl exec edge.1", bank+":8000", "w1")
		s.gets("m1", "ctl exec blog_app.1", "web:8000", "m1 w1")
		s.isRefused("m1", "ctl exec blog_app.1", bank+":8000")
		s.isRefused("m1", "ctl exec blog_app.1", netip.AddrPortFrom(m1.Address(), 2377).String())
	})
	t.Run("input rules", func(t *testing.T) {
		s := oldNftSwarm{s.In(t)}
		for _, node := range []string{"m1", "w1"} {
			s.Must(node, "nft 'table inet own { chain input { type filter hook input priority 0; tcp dport 8080 reject with tcp reset; }; }'")
		}
		for _, a := range []netip.Addr{m1.Address(), w1.IPv6Address(), floating[0], floating[1]} {
			s.isRefused("client", "", netip.AddrPortFrom(a, 8080).String())
		}
		for _, node := range []string{"m1", "w1"} {
			s.Must(node, "nft 'insert rule inet own input accept'")
		}
		servesPorts(t)
	})
	t.Run("the operator saves and loads all rules", func(t *testing.T) {
		for _, node := range []string{"m1", "w1"} {
			s.In(t).Must(node, "nft --json list ruleset >/dev/null && { echo flush ruleset && nft list ruleset; } >/tmp/saved && nft -f /tmp/saved")
		}
		servesPorts(t)
	})
	for _, node := range []string{"m1", "w1"} {
		s.Until(node, "ctl network check", "no fault found")
	}
}

// An oldNftSwarm has the manager m1, the worker w1 and the host client, all with IPv6.
type oldNftSwarm struct{ *fixture.Stage }

func newOldNftSwarm(t *testing.T) oldNftSwarm {
	t.Helper()
	unpacked := testenv.Built(t, "SKEP_OLD_NFT")
	s := oldNftSwarm{fixture.NewHostsWithoutPower(t, "m1", "w1", "client")}
	s.Patience = time.Minute
	for _, h := range s.Hosts {
		if err := errors.Join(h.Boot(s.Ctx), h.AddIPv6(s.Ctx)); err != nil {
			t.Fatal(err)
		}
	}
	for _, node := range []string{"m1", "w1"} {
		s.Must(node, fmt.Sprintf(`printf '#!/bin/sh\nexec %s/nft "$@"\n' >/tmp/nft && chmod 755 /tmp/nft && mount --bind /tmp/nft "$(command -v nft)"`, s.Share(node, unpacked)))
		s.Must(node, "nft --version", "v0.9.8")
		if err := s.Hosts[node].StartDaemon(s.Ctx); err != nil {
			t.Fatal(err)
		}
		s.Until(node, "ctl info", "Swarm: inactive")
	}
	s.Must("m1", "ctl swarm init --advertise-addr "+s.Hosts["m1"].Address().String())
	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	return s
}

// gets waits until 20 requests to an address succeed, and reach exactly the nodes in want. runner is the command that runs
// a program in a container, or "" for the host itself.
func (s oldNftSwarm) gets(host, runner, address, want string) {
	s.Helper()
	requests := fmt.Sprintf(`for i in $(seq 20); do timeout 3 busybox wget -qO- "http://%s/" || { echo failed; break; }; done`, address)
	s.Until(host, fmt.Sprintf(`echo "<$(%s sh -c '%s' | sort -u | xargs)>"`, runner, requests), "<"+want+">")
}

// isRefused waits until a connection to an address is refused.
func (s oldNftSwarm) isRefused(host, runner, address string) {
	s.Helper()
	s.Until(host, fmt.Sprintf("%s timeout 3 busybox wget -qO- 'http://%s/' 2>&1", runner, address), "Connection refused")
}
