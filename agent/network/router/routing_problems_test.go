package router

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/testenv"
)

func runIn(t *testing.T, host *netns.Namespace, script string) {
	t.Helper()
	must(t, host.Do(func() error {
		if out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput(); err != nil {
			return errors.Join(err, errors.New(string(out)))
		}
		return nil
	}))
}

func TestEachRoutingProblemEndsWithItsCommand(t *testing.T) {
	testenv.Need(t, "ip", "iptables")
	for _, test := range []struct{ name, script, want string }{
		{"a plain host", "true", ""},
		{"no default route", "ip route del default", ""},
		{"a source rule", "ip rule add priority 100 from 10.99.0.11 lookup 100; ip rule add priority 100 to 10.99.0.11 lookup 100", ""},
		{"a VPN", "ip route del default; ip rule add not fwmark 51820 lookup 100; ip rule add lookup main suppress_prefixlength 0", ""},
		{"a VPN for the host only", "ip rule add iif lo lookup 100", ""},
		{"output is denied", "iptables -P OUTPUT DROP; iptables -A OUTPUT -o lo -j ACCEPT", ""},
		{"an inverted rule", "ip -6 rule add priority 100 not from fd99::/64 lookup 100", `at fd99::11 can answer through the wrong link, because routing rule 100 begins with "not from"`},
		{"a shared priority", "ip rule add priority 100 from 10.99.0.0/24 lookup 100; ip rule add priority 100 lookup main", "routing rule 100 shares its priority"},
		{"a default route for the host only", "ip route del default; ip rule add priority 100 iif lo lookup 100", "containers cannot reach the outside"},
		{"link-local destinations are refused", "iptables -A OUTPUT -d 169.254.0.0/16 -p tcp -j REJECT --reject-with tcp-reset", "an output rule"},
		{"link-local destinations are dropped", "iptables -A OUTPUT -d 169.254.0.0/16 -j DROP", "an output rule"},
	} {
		t.Run(test.name, func(t *testing.T) {
			host := networktest.NewLAN(t).ConnectHost(1)
			find := func() (problems []RoutingProblem) {
				must(t, host.Do(func() (err error) {
					problems, err = RoutingProblems(t.Context())
					return err
				}))
				return problems
			}
			runIn(t, host, "ip route add default via 10.99.0.200 table 100; "+test.script)
			got := find()
			if test.want != "" {
				if len(got) != 1 || !strings.Contains(got[0].Message, test.want) {
					t.Fatalf("got %q, want one problem with %q", got, test.want)
				}
				runIn(t, host, got[0].Command)
				got = find()
			}
			if len(got) > 0 {
				t.Errorf("got %q, want no problem", got)
			}
		})
	}
}

func TestOnlyRulesAndTheTableLocalCauseEventsOfRouting(t *testing.T) {
	testenv.Need(t, "ip")
	host := networktest.NewLAN(t).ConnectHost(1)
	runIn(t, host, "echo 1 >/proc/sys/net/ipv6/conf/eth0/disable_ipv6; ip route add fd98::/64 dev lo table local") // no late link-local address
	s, err := New(Config{HostNamespace: networktest.Path(host)}).SubscribeToRouting()
	must(t, err)
	defer s.Close()
	// The kernel has queued an event when the command ends.
	hasEvent := func() (found bool) {
		raw, err := s.socket.SyscallConn()
		must(t, err)
		must(t, raw.Control(func(socket uintptr) {
			for {
				if _, err := unix.Read(int(socket), make([]byte, os.Getpagesize())); err != nil {
					return
				}
				found = true
			}
		}))
		return found
	}
	for _, test := range []struct {
		script string
		want   bool
	}{
		{"ip route add 192.0.2.0/24 via 10.99.0.200; ip route del 192.0.2.0/24; ip route add default via 10.99.0.200 table 511", false},
		{"ip route replace fd98::/64 dev lo table local", false},
		{"ip route del fd98::/64 dev lo table local", true},
		{"ip rule add lookup 100", true},
		{"ip rule del lookup 100", true},
		{"ip -6 rule add lookup 100", true},
		{"ip address add 10.99.0.77/24 dev eth0", true},
	} {
		if runIn(t, host, test.script); hasEvent() != test.want {
			t.Errorf("%s: got an event: %t, want %t", test.script, !test.want, test.want)
		}
	}
}
