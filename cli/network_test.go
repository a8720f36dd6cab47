package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestServicesAreConnectedToNetworks(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing().AddNetworks()
	run := func(line string) clitest.Result { return clitest.Run(t, s, strings.Fields(line)...) }
	check(t, run("service create --name web --network back --network name=front,alias=www --endpoint-mode dnsrr --update-monitor 0s --no-resolve-image alpine"), 0, "")
	check(t, run("service inspect web -f {{.Spec.EndpointSpec.Mode}}:{{range.Spec.TaskTemplate.Networks}}{{.Aliases}}{{end}}"), 0, "dnsrr:[][www]\n")
	check(t, run("service update --network-rm back -d web"), 0, "web\n")
	check(t, run("service inspect web -f {{range.Spec.TaskTemplate.Networks}}one{{end}}"), 0, "one\n")
	check(t, run("service update --network-add nothing -d web"), 1, "", "ctl: network nothing not found\n")
	check(t, run("service inspect --pretty ping"), 0, "Networks:               front\nEndpoint Mode:          vip\n")
	check(t, run("service create --name agent --network host -d --no-resolve-image alpine"), 0, "")
	check(t, run("service inspect --pretty agent"), 0, "Networks:               host\n")
}

func TestPruneRemovesTheNetworksThatNoServiceUses(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing().AddNetworks() // ping uses front
	run := func(line string) clitest.Result { return clitest.Run(t, s, strings.Fields("network "+line)...) }
	for _, line := range []string{"--label keep old", "new", "previous", "isolated"} {
		check(t, run("create "+line), 0, "")
	}
	for _, n := range s.Networks {
		switch n.GetSpec().GetName() {
		case "old":
			n.Meta.CreatedAt = clitest.Ago(48 * time.Hour)
		case "previous":
			s.Services[0].PreviousTemplate = &modelv1.TaskTemplate{Networks: []*modelv1.NetworkMembership{{Network: n.GetId()}}}
		}
	}
	for _, tt := range []struct {
		line, out, stderr string
		code              int
	}{
		{"prune", "", "remove these networks? [y/N]\nctl: network prune: not confirmed, nothing was removed\n", 1},
		{"prune -f --filter until=72h", "", "no network to remove\n", 0},
		{"prune -f --filter label=keep --filter label=tier", "", "no network to remove\n", 0},
		{"prune -f --filter label!=keep --filter until=24h", "", "no network to remove\n", 0},
		{"prune -f --filter until=24h", "old\n", "", 0},
		{"prune --force", "back\nnew\n", "", 0},
		{"prune", "", "no network to remove\n", 0},
		{"prune -f --filter label!=", "", `filter "label!=": invalid value`, 2},
		{"prune -f --filter label!==x", "", `network prune: filter label "=x": want KEY or KEY=VALUE`, 2},
		{"prune -f --filter until=soon", "", `network prune: filter until "soon": want a time`, 2},
		{"prune -f --filter name=new", "", "filters are label, label!, until\n", 2},
		{"ls --format {{.Name}}", "front\nisolated\nprevious\n", "", 0},
	} {
		if r := run(tt.line); r.Code != tt.code || r.Out != tt.out || !strings.Contains(r.Err, tt.stderr) {
			t.Errorf("network %s: exit %d, output %q, stderr %q; want %d, %q and %q", tt.line, r.Code, r.Out, r.Err, tt.code, tt.out, tt.stderr)
		}
	}
}

// TestNetworksAndVolumesAreListedByPattern: scripts ask for "^front$" before they create a network.
func TestNetworksAndVolumesAreListedByPattern(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	check(t, clitest.Run(t, s, "network", "create", "shop_front"), 0, "")
	for _, name := range []string{"front", "shop_front"} {
		s.Volumes = append(s.Volumes, &controlv1.VolumeView{NodeName: "dev01", Volume: &modelv1.NodeVolume{Name: name}})
	}
	for _, kind := range []string{"network", "volume"} {
		for pattern, want := range map[string]string{"^front$": "front\n", "front": "front\nshop_front\n", "^shop_": "shop_front\n", "^back.": ""} {
			r := clitest.Run(t, s, kind, "ls", "--filter", "name="+pattern, "--format", "{{.Name}}")
			if r.Code != 0 || r.Out != want {
				t.Errorf("%s ls --filter name=%s: exit %d, %q %s; want %q", kind, pattern, r.Code, r.Out, r.Err, want)
			}
		}
		check(t, clitest.Run(t, s, kind, "ls", "--filter", "name=front["), 2, "", `filter "name=front[": invalid value`)
	}
}

func TestListedNetworksAndVolumesHaveAllLabels(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	check(t, clitest.Run(t, s, "network", "create", "--label", "tier=web", "--label", "shop", "both"), 0, "")
	s.Volumes = []*controlv1.VolumeView{
		{NodeName: "dev01", Volume: &modelv1.NodeVolume{Name: "one", Labels: map[string]string{"tier": "web"}}},
		{NodeName: "dev01", Volume: &modelv1.NodeVolume{Name: "both", Labels: map[string]string{"tier": "web", "shop": ""}}},
	}
	for _, kind := range []string{"network", "volume"} {
		r := clitest.Run(t, s, kind, "ls", "--filter", "label=tier=web", "--filter", "label=shop", "--format", "{{.Name}}")
		if r.Code != 0 || r.Out != "both\n" {
			t.Errorf("%s ls: exit %d, %q; want only the one with both labels", kind, r.Code, r.Out)
		}
	}
}

// An answer is standard input with a user's answer to a question, before which something else happens.
type answer struct {
	*strings.Reader
	before func()
}

func (a answer) Read(p []byte) (int, error) {
	a.before()
	return a.Reader.Read(p)
}

func TestPruneKeepsANetworkThatAServiceStartsToUse(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	s.Services = nil
	in := answer{strings.NewReader("y\n"), func() {
		s.Add(&modelv1.ServiceSpec{Name: "web"}, &modelv1.TaskTemplate{Networks: []*modelv1.NetworkMembership{{Network: s.Networks[0].GetId()}}})
	}}
	r := clitest.RunIn(t, t.Context(), s, iostreams.Streams{In: in}, "network", "prune")
	if r.Code != 0 || r.Out != "back\n" || !strings.Contains(r.Err, "network front is in use by service web, so it stays\n") {
		t.Errorf("exit %d, output %q, stderr:\n%s\nwant 0, back, and that front stays", r.Code, r.Out, r.Err)
	}
	s.Fail["RemoveNetwork"] = []error{rpc.Errorf(errdefs.ErrNotFound, "network spare not found")}
	check(t, clitest.Run(t, s, "network", "create", "spare"), 0, "")
	if r := clitest.Run(t, s, "network", "prune", "-f"); r.Code != 0 || r.Out != "" || r.Err != "" {
		t.Errorf("a network that another user removed: exit %d, output %q, stderr %q; want 0 and nothing", r.Code, r.Out, r.Err)
	}
	s.Fail["RemoveNetwork"] = []error{rpc.Errorf(errdefs.ErrPermissionDenied, "the role viewer cannot do this")}
	check(t, clitest.Run(t, s, "network", "prune", "-f"), 1, "", "the role viewer cannot do this")
}

func TestANetworkHasTheOptionsOfTheCommand(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	for _, line := range []string{"--opt metadata=allow cloud", "-o metadata=allow --opt encrypted other"} {
		if r := clitest.Run(t, s, append([]string{"network", "create"}, strings.Fields(line)...)...); r.Code != 0 {
			t.Errorf("network create %s: exit code %d, %s", line, r.Code, r.Err)
		}
	}
	check(t, clitest.Run(t, s, "network", "inspect", "-f", "{{json .Options}}", "cloud", "other"), 0, `{"metadata":"allow"}`+"\n"+`{"encrypted":"","metadata":"allow"}`+"\n")
	check(t, clitest.Run(t, s, "network", "inspect", "--pretty", "cloud"), 0, "Options:\n - metadata=allow\n")
	check(t, clitest.Run(t, s, "network", "create", "--opt", "=allow", "third"), 2, "", `--opt "=allow": want KEY=VALUE`)
}

func TestANetworkWithIPv6ShowsBothAddresses(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing().AddNetworks()
	s.Networks[0].Spec.Ipv6 = true
	run := func(args ...string) clitest.Result { return clitest.Run(t, s, append([]string{"network"}, args...)...) }
	check(t, run("inspect", "front", "-f", "{{.EnableIPv6}}{{range .Containers}} {{.IPv4Address}} {{.IPv6Address}}{{end}}"), 0,
		"true 10.0.1.4/24 fd79:3125:81da::a00:104/120 10.0.1.3/24 fd79:3125:81da::a00:103/120\n")
	check(t, run("inspect", "front", "--pretty"), 0, `
Subnets:                10.0.1.0/24, fd79:3125:81da::a00:100/120
Services:
 ping:                  10.0.1.2, fd79:3125:81da::a00:102
  ping.1:               10.0.1.3, fd79:3125:81da::a00:103 on dev01
`)
	check(t, run("create", "--ipv6", "dual"), 0, "")
	check(t, run("ls", "--format", "{{.Name}} {{.IPv6}}"), 0, "back false\ndual true\nfront true\n")
}

func TestTheEncryptionOfTheDataPathIsASetting(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	check(t, clitest.Run(t, s, "swarm", "update", "--data-path-encryption", "off"), 0, "Swarm updated.\n")
	if got := s.Cluster.GetCluster().GetSpec().GetNetworks().GetEncryption(); got != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF {
		t.Errorf("encryption %v, want OFF", got)
	}
	check(t, clitest.Run(t, s, "info"), 0, " Default Address Pool: 10.0.0.0/8\n SubnetSize: 24\n Data Path Port: 4789\n Data Path Encryption: off\n")
	check(t, clitest.Run(t, s, "swarm", "update", "--data-path-encryption", "maybe"), 2, "", `--data-path-encryption "maybe": want on or off`)
}

func TestTurningEncryptionOffNamesTheNetworksThatAskedForIt(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	s.Networks[0].Spec.Options = map[string]string{"encrypted": ""}
	want := "network " + s.Networks[0].GetSpec().GetName() + " has the option encrypted, and its packets are not encrypted any more"
	check(t, clitest.Run(t, s, "swarm", "update", "--data-path-encryption", "off"), 0, "Swarm updated.\n", want)
}

func TestThePortOfTheDataPathIsASetting(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	for _, tt := range []struct{ text, want string }{{" 7789\r", "7789"}, {"0", "51820"}, {"49151", "49151"}} {
		check(t, clitest.Run(t, s, "swarm", "update", "--data-path-port", tt.text), 0, "Swarm updated.\n")
		check(t, clitest.Run(t, s, "info", "--format", "{{.Swarm.Cluster.DataPathPort}}"), 0, tt.want+"\n")
	}
	for _, text := range []string{"80", "49152", "4294969085", "-1", "", "7789/udp"} {
		check(t, clitest.Run(t, s, "swarm", "update", "--data-path-port", text), 2, "", `--data-path-port "`+text+`": want a port from 1024 to 49151, or 0 for the default`)
	}
	check(t, clitest.Run(t, s, "info", "--format", "{{.Swarm.Cluster.DataPathPort}}"), 0, "49151\n")
}

func TestTheMTUOfTheDataPathIsASetting(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	for _, tt := range []struct{ text, want string }{{" 1400\r", "1400"}, {"0", "0"}, {"1280", "1280"}} {
		check(t, clitest.Run(t, s, "swarm", "update", "--data-path-mtu", tt.text), 0, "Swarm updated.\n")
		check(t, clitest.Run(t, s, "info", "--format", "{{.Swarm.Cluster.DataPathMTU}}"), 0, tt.want+"\n")
	}
	check(t, clitest.Run(t, s, "info"), 0, " Data Path Port: 51820\n Data Path MTU: 1280\n")
	for _, text := range []string{"1279", "65536", "-1", "", "1400 bytes"} {
		check(t, clitest.Run(t, s, "swarm", "update", "--data-path-mtu", text), 2, "", `--data-path-mtu "`+text+`": want a number from 1280 to 65535, or 0 for the MTU of the hosts`)
	}
}

func TestTheDefaultNetworkIsASetting(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	check(t, clitest.Run(t, s, "info"), 0, " Default Network: host\n")
	for _, tt := range []struct{ text, want string }{{" Isolated\r", "isolated"}, {"host", "host"}, {"isolated", "isolated"}} {
		check(t, clitest.Run(t, s, "swarm", "update", "--default-network", tt.text), 0, "Swarm updated.\n")
		check(t, clitest.Run(t, s, "info", "--format", "{{.Swarm.Cluster.DefaultNetwork}}"), 0, tt.want+"\n")
	}
	for _, command := range []string{"init", "update"} {
		check(t, clitest.Run(t, s, "swarm", command, "--default-network", "shop"), 2, "", `--default-network "shop": want isolated or host`)
	}
}

func TestTheAddressPoolsCanChange(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	for _, tt := range []struct{ flags, want string }{
		{"--default-addr-pool 172.20.0.0/16,172.22.0.9/16 --default-addr-pool 192.168.0.0/16", "172.20.0.0/16 172.22.0.0/16 192.168.0.0/16: 24"},
		{"--default-addr-pool-mask-length 26", "172.20.0.0/16 172.22.0.0/16 192.168.0.0/16: 26"},
		{"--default-addr-pool 172.24.0.0/25", "172.24.0.0/25: 26"},
	} {
		check(t, clitest.Run(t, s, strings.Fields("swarm update "+tt.flags)...), 0, "Swarm updated.\n")
		check(t, clitest.Run(t, s, "info", "--format", `{{join .Swarm.Cluster.DefaultAddrPool " "}}: {{.Swarm.Cluster.SubnetSize}}`), 0, tt.want+"\n")
	}
	check(t, clitest.Run(t, s, "swarm", "update", "--default-addr-pool", "10.0.0.0"), 2, "", `--default-addr-pool "10.0.0.0": want an address and a length`)
	check(t, clitest.Run(t, s, "swarm", "update", "--default-addr-pool-mask-length", "/24"), 2, "", `--default-addr-pool-mask-length "/24": want a whole number`)
}

func TestInvalidNetworkSettingsOfANewSwarmAreRefused(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"--default-addr-pool 10.0.0.0":                                            `--default-addr-pool "10.0.0.0": want an address and a length`,
		"--default-addr-pool 10.0.0.0/8,10.1.0.0/16":                              "address pools 10.0.0.0/8 and 10.1.0.0/16 overlap",
		"--default-addr-pool 172.20.0.0/25":                                       "address pool 172.20.0.0/25: smaller than a subnet of length /24",
		"--default-addr-pool-mask-length 8":                                       "subnet length 8: want 16 to 29",
		"--default-addr-pool-mask-length /24":                                     `--default-addr-pool-mask-length "/24": want a whole number`,
		"--data-path-port 80":                                                     `--data-path-port "80": want a port from 1024 to 49151`,
		"--default-addr-pool 172.20.0.0/16 --default-addr-pool-mask-length 26 -x": "there is no flag -x",
	} {
		check(t, clitest.Run(t, clitest.ThreeManagers(), append([]string{"swarm", "init"}, strings.Fields(line)...)...), 2, "", want)
	}
}

func TestSettingsThatTakeIPv6AwayWarn(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	for _, step := range []struct{ flags, needs string }{
		{"--data-path-mtu 1410", ""},
		{"--data-path-mtu 1409", "1410"},
		{"--task-history-limit 3", ""},
		{"--data-path-encryption off", ""},
		{"--data-path-encryption on", "1410"},
		{"--data-path-encryption off --data-path-mtu 1329", "1330"},
		{"--data-path-mtu 0", ""},
	} {
		r := clitest.Run(t, s, strings.Fields("swarm update "+step.flags)...)
		if _, needs, _ := strings.Cut(r.Err, "IPv6 needs at least: ctl swarm update --data-path-mtu "); r.Code != 0 || strings.TrimSpace(needs) != step.needs {
			t.Errorf("%s: exit %d, %q; want a warning with the MTU %q", step.flags, r.Code, r.Err, step.needs)
		}
	}
	check(t, clitest.Run(t, swarmFor("fresh.txt"), "swarm", "init", "--data-path-mtu", "1400"), 0, "", "containers have no IPv6 addresses")
}
