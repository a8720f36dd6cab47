package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// addFrontAndBack creates the networks front and back, and the service ping with two tasks on front.
func addFrontAndBack(s *clitest.Swarm, flagsOfFront string) {
	s.Ctl("network create --subnet 10.0.1.0/24 " + flagsOfFront + " front")
	s.Ctl("network create back")
	s.Ctl("service create --name ping --replicas 2 --network front --constraint node.hostname==dev01 alpine")
}

func TestServicesAreConnectedToNetworks(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		addFrontAndBack(s, "")
		s.Ctl("service create --name web --network back --network name=front,alias=www --endpoint-mode dnsrr --update-monitor 0s --no-resolve-image alpine")
		shows(s, "service inspect web -f {{.Spec.EndpointSpec.Mode}}:{{range.Spec.TaskTemplate.Networks}}{{.Aliases}}{{end}}", "dnsrr:[][www]\n")
		shows(s, "service update --network-rm back -d web", "web\n")
		shows(s, "service inspect web -f {{range.Spec.TaskTemplate.Networks}}one{{end}}", "one\n")
		s.Want("service update --network-add nothing -d web", 1, "ctl: network nothing not found\n")
		shows(s, "service inspect --pretty ping", "Networks:               front\nEndpoint Mode:          vip\n")
		s.Ctl("service create --name agent --network host -d --no-resolve-image alpine")
		shows(s, "service inspect --pretty agent", "Networks:               host\n")
	})
}

func TestPruneRemovesTheNetworksThatNoServiceUses(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("network create --label keep old")
		time.Sleep(time.Minute)
		addFrontAndBack(s, "")
		for _, name := range []string{"new", "previous"} {
			s.Ctl("network create " + name)
		}
		s.Ctl("service create -d --name once --network isolated alpine") // it creates that network
		s.Ctl("service rm once")
		s.Ctl("service update --network-add previous ping")
		s.Ctl("service update --network-rm previous ping")
		for _, tt := range []struct {
			line, out, stderr string
			code              int
		}{
			{"prune", "", "remove these networks? [y/N]\nctl: network prune: not confirmed, nothing was removed\n", 1},
			{"prune -f --filter until=72h", "", "no network to remove\n", 0},
			{"prune -f --filter label=keep --filter label=tier", "", "no network to remove\n", 0},
			{"prune -f --filter label!=keep --filter until=50s", "", "no network to remove\n", 0},
			{"prune -f --filter until=50s", "old\n", "", 0},
			{"prune --force", "back\nnew\n", "", 0},
			{"prune", "", "no network to remove\n", 0},
			{"prune -f --filter label!=", "", `filter "label!=": invalid value`, 2},
			{"prune -f --filter label!==x", "", `network prune: filter label "=x": want KEY or KEY=VALUE`, 2},
			{"prune -f --filter until=soon", "", `network prune: filter until "soon": want a time`, 2},
			{"prune -f --filter name=new", "", "filters are label, label!, until\n", 2},
			{"ls --format {{.Name}}", "front\nisolated\nprevious\n", "", 0},
		} {
			if r := s.RunLine("network " + tt.line); r.Code != tt.code || r.Out != tt.out || !strings.Contains(r.Err, tt.stderr) {
				s.Errorf("network %s: exit %d, output %q, stderr %q; want %d, %q and %q", tt.line, r.Code, r.Out, r.Err, tt.code, tt.out, tt.stderr)
			}
		}
	})
}

// TestNetworksAndVolumesAreListedByPattern: scripts ask for "^front$" before they create a network.
func TestNetworksAndVolumesAreListedByPattern(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, name := range []string{"front", "shop_front", "back"} {
			s.Ctl("network create " + name)
			s.Ctl("volume create " + name)
		}
		for _, kind := range []string{"network", "volume"} {
			for pattern, want := range map[string]string{"^front$": "front\n", "front": "front\nshop_front\n", "^shop_": "shop_front\n", "^back.": ""} {
				r := s.RunArgs(kind, "ls", "--filter", "name="+pattern, "--format", "{{.Name}}")
				if r.Code != 0 || r.Out != want {
					s.Errorf("%s ls --filter name=%s: exit %d, %q %s; want %q", kind, pattern, r.Code, r.Out, r.Err, want)
				}
			}
			check(s.T, s.RunArgs(kind, "ls", "--filter", "name=front["), 2, "", `filter "name=front[": invalid value`)
		}
	})
}

func TestListedNetworksAndVolumesHaveAllLabels(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, kind := range []string{"network", "volume"} {
			s.Ctl(kind + " create --label tier=web one")
			s.Ctl(kind + " create --label tier=web --label shop both")
			r := s.RunArgs(kind, "ls", "--filter", "label=tier=web", "--filter", "label=shop", "--format", "{{.Name}}")
			if r.Code != 0 || r.Out != "both\n" {
				s.Errorf("%s ls: exit %d, %q; want only the one with both labels", kind, r.Code, r.Out)
			}
		}
	})
}

func TestPruneKeepsANetworkThatAServiceStartsToUse(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("network create front")
		s.Ctl("network create back")
		r := s.RunIn(s.Context(), iostreams.Streams{In: lateYes(func() { s.Ctl("service create -d --name web --network front alpine") })}, "network", "prune")
		if r.Code != 0 || r.Out != "back\n" || !strings.Contains(r.Err, "network front is in use by service web, so it stays\n") {
			s.Errorf("got %v, want back, and that front stays", r)
		}
		s.Ctl("network create spare")
		s.Fail("RemoveNetwork", rpc.Errorf(errdefs.ErrPermissionDenied, "the role viewer cannot do this"))
		s.Want("network prune -f", 1, "the role viewer cannot do this")
		r = s.RunIn(s.Context(), iostreams.Streams{In: lateYes(func() { s.Ctl("network rm spare"); time.Sleep(2 * time.Second) })}, "network", "prune")
		if r.Code != 0 || r.Out != "" || !strings.HasSuffix(strings.TrimSpace(r.Err), "[y/N]") {
			s.Errorf("a network that another user removed: got %v, want nothing after the question", r)
		}
	})
}

func TestANetworkHasTheOptionsOfTheCommand(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, line := range []string{"--opt metadata=allow cloud", "-o metadata=allow --opt encrypted other"} {
			if r := s.RunLine("network create " + line); r.Code != 0 {
				s.Errorf("network create %s: exit code %d, %s", line, r.Code, r.Err)
			}
		}
		shows(s, "network inspect -f '{{json .Options}}' cloud other", `{"metadata":"allow"}`+"\n"+`{"encrypted":"","metadata":"allow"}`+"\n")
		shows(s, "network inspect --pretty cloud", "Options:\n - metadata=allow\n")
		s.Want("network create --opt =allow third", 2, `--opt "=allow": want KEY=VALUE`)
	})
}

func TestANetworkWithIPv6ShowsBothAddresses(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		addFrontAndBack(s, "--ipv6")
		out := s.Ctl("network inspect front -f '{{.EnableIPv6}}{{range .Containers}} {{.IPv4Address}} {{.IPv6Address}}{{end}}'")
		const first, second = " 10.0.1.3/24 fd79:3125:81da::a00:103/120", " 10.0.1.4/24 fd79:3125:81da::a00:104/120"
		if out != "true"+first+second+"\n" && out != "true"+second+first+"\n" { // the ids of the tasks give the order
			s.Errorf("got %q, want both addresses of both tasks", out)
		}
		shows(s, "network inspect front --pretty", `
Subnets:                10.0.1.0/24, fd79:3125:81da::a00:100/120
Services:
 ping:                  10.0.1.2, fd79:3125:81da::a00:102
  ping.1:               10.0.1.3, fd79:3125:81da::a00:103 on dev01
`)
		s.Ctl("network create --ipv6 dual")
		shows(s, "network ls --format '{{.Name}} {{.IPv6}}'", "back false\ndual true\nfront true\n")
	})
}

func TestTheEncryptionOfTheDataPathIsASetting(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		shows(s, "swarm update --data-path-encryption off", "Swarm updated.\n")
		if got := s.Snapshot().Cluster().GetSpec().GetNetworks().GetEncryption(); got != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF {
			s.Errorf("encryption %v, want OFF", got)
		}
		shows(s, "info", " Default Address Pool: 10.0.0.0/8\n SubnetSize: 24\n Data Path Port: 4789\n Data Path Encryption: off\n")
		s.Want("swarm update --data-path-encryption maybe", 2, `--data-path-encryption "maybe": want on or off`)
	})
}

func TestTurningEncryptionOffNamesTheNetworksThatAskedForIt(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("network create --opt encrypted front")
		const want = "network front has the option encrypted, and its packets are not encrypted any more"
		shows(s, "swarm update --data-path-encryption off", "Swarm updated.\n", want)
	})
}

func TestThePortOfTheDataPathIsASetting(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, tt := range []struct{ text, want string }{{" 7789\r", "7789"}, {"0", "51820"}, {"49151", "49151"}} {
			check(s.T, s.RunArgs("swarm", "update", "--data-path-port", tt.text), 0, "Swarm updated.\n")
			shows(s, "info --format {{.Swarm.Cluster.DataPathPort}}", tt.want+"\n")
		}
		for _, text := range []string{"80", "49152", "4294969085", "-1", "", "7789/udp"} {
			check(s.T, s.RunArgs("swarm", "update", "--data-path-port", text), 2, "", `--data-path-port "`+text+`": want a port from 1024 to 49151, or 0 for the default`)
		}
		shows(s, "info --format {{.Swarm.Cluster.DataPathPort}}", "49151\n")
	})
}

func TestTheMTUOfTheDataPathIsASetting(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, tt := range []struct{ text, want string }{{" 1400\r", "1400"}, {"0", "0"}, {"1280", "1280"}} {
			check(s.T, s.RunArgs("swarm", "update", "--data-path-mtu", tt.text), 0, "Swarm updated.\n")
			shows(s, "info --format {{.Swarm.Cluster.DataPathMTU}}", tt.want+"\n")
		}
		shows(s, "info", " Data Path Port: 51820\n Data Path MTU: 1280\n")
		for _, text := range []string{"1279", "65536", "-1", "", "1400 bytes"} {
			check(s.T, s.RunArgs("swarm", "update", "--data-path-mtu", text), 2, "", `--data-path-mtu "`+text+`": want a number from 1280 to 65535, or 0 for the MTU of the hosts`)
		}
	})
}

func TestTheDefaultNetworkIsASetting(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		shows(s, "info", " Default Network: host\n")
		for _, tt := range []struct{ text, want string }{{" Isolated\r", "isolated"}, {"host", "host"}, {"isolated", "isolated"}} {
			check(s.T, s.RunArgs("swarm", "update", "--default-network", tt.text), 0, "Swarm updated.\n")
			shows(s, "info --format {{.Swarm.Cluster.DefaultNetwork}}", tt.want+"\n")
		}
		for _, command := range []string{"init", "update"} {
			check(s.T, s.RunArgs("swarm", command, "--default-network", "shop"), 2, "", `--default-network "shop": want isolated or host`)
		}
	})
}

func TestTheAddressPoolsCanChange(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, tt := range []struct{ flags, want string }{
			{"--default-addr-pool 172.20.0.0/16,172.22.0.9/16 --default-addr-pool 192.168.0.0/16", "172.20.0.0/16 172.22.0.0/16 192.168.0.0/16: 24"},
			{"--default-addr-pool-mask-length 26", "172.20.0.0/16 172.22.0.0/16 192.168.0.0/16: 26"},
			{"--default-addr-pool 172.24.0.0/25", "172.24.0.0/25: 26"},
		} {
			shows(s, "swarm update "+tt.flags, "Swarm updated.\n")
			check(s.T, s.RunArgs("info", "--format", `{{join .Swarm.Cluster.DefaultAddrPool " "}}: {{.Swarm.Cluster.SubnetSize}}`), 0, tt.want+"\n")
		}
		s.Want("swarm update --default-addr-pool 10.0.0.0", 2, `--default-addr-pool "10.0.0.0": want an address and a length`)
		s.Want("swarm update --default-addr-pool-mask-length /24", 2, `--default-addr-pool-mask-length "/24": want a whole number`)
	})
}

func TestInvalidNetworkSettingsOfANewSwarmAreRefused(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for line, want := range map[string]string{
			"--default-addr-pool 10.0.0.0":                                            `--default-addr-pool "10.0.0.0": want an address and a length`,
			"--default-addr-pool 10.0.0.0/8,10.1.0.0/16":                              "address pools 10.0.0.0/8 and 10.1.0.0/16 overlap",
			"--default-addr-pool 172.20.0.0/25":                                       "address pool 172.20.0.0/25: smaller than a subnet of length /24",
			"--default-addr-pool-mask-length 8":                                       "subnet length 8: want 16 to 29",
			"--default-addr-pool-mask-length /24":                                     `--default-addr-pool-mask-length "/24": want a whole number`,
			"--data-path-port 80":                                                     `--data-path-port "80": want a port from 1024 to 49151`,
			"--default-addr-pool 172.20.0.0/16 --default-addr-pool-mask-length 26 -x": "there is no flag -x",
		} {
			s.Want("swarm init "+line, 2, want)
		}
	})
}

func TestSettingsThatTakeIPv6AwayWarn(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, step := range []struct{ flags, needs string }{
			{"--data-path-mtu 1410", ""},
			{"--data-path-mtu 1409", "1410"},
			{"--task-history-limit 3", ""},
			{"--data-path-encryption off", ""},
			{"--data-path-encryption on", "1410"},
			{"--data-path-encryption off --data-path-mtu 1329", "1330"},
			{"--data-path-mtu 0", ""},
		} {
			r := s.RunLine("swarm update " + step.flags)
			if _, needs, _ := strings.Cut(r.Err, "IPv6 needs at least: ctl swarm update --data-path-mtu "); r.Code != 0 || strings.TrimSpace(needs) != step.needs {
				s.Errorf("%s: exit %d, %q; want a warning with the MTU %q", step.flags, r.Code, r.Err, step.needs)
			}
		}
		s.Daemon.State = &localv1.InfoResponse{State: localv1.State_STATE_INACTIVE}
		shows(s, "swarm init --data-path-mtu 1400", "", "containers have no IPv6 addresses")
	})
}
