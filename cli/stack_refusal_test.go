package cli_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// numbered returns count items, separated by commas. format has the number of each.
func numbered(format string, count int) string {
	items := make([]string, count)
	for i := range items {
		items[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(items, ", ")
}

func TestADeploymentCreatesNothingIfTheManagersWouldRefuseAPart(t *testing.T) {
	t.Parallel()
	const inTwo = "services: {web: {image: nginx, networks: [a, b]}}\n"
	for name, tt := range map[string]struct {
		file   string
		change func(*clitest.Swarm)
		want   string
	}{
		"too many networks": {file: "services: {web: {image: nginx, networks: [" + numbered("n%d", 17) + "]}}\nnetworks: {" + numbered("n%d: {}", 17) + "}\n",
			want: "services.web.networks: 17 networks: at most 16"},
		"too many aliases":  {file: "services: {web: {image: nginx, networks: {default: {aliases: [" + numbered("a%d", 32) + "]}}}}\n", want: "33 aliases, at most 32"},
		"a wrong alias":     {file: "services: {web: {image: nginx, networks: {default: {aliases: [\"a b\"]}}}}\n", want: `alias "a b": want letters`},
		"one network twice": {file: inTwo + "networks: {a: {external: true, name: front}, b: {external: true, name: front}}\n", want: "network front: it is listed twice"},
		"one name twice": {file: "services: {web: {image: nginx, configs: [a, b]}}\nconfigs: {a: {name: c, content: x}, b: {name: c, content: y}}\n",
			want: "configs.b: configs.a has the name c too"},
		"one target twice": {file: "services: {web: {image: nginx, tmpfs: [/x], configs: [{source: a, target: /x}]}}\nconfigs: {a: {content: x}}\n",
			want: "services.web: a mount and config shop_a have the same target /x"},
		"the subnet of another network": {file: inTwo + "networks: {a: {}, b: {ipam: {config: [{subnet: 172.16.4.0/24}]}}}\n",
			want: "networks.b: subnet 172.16.4.0/24 overlaps with network back (172.16.0.0/16)"},
		"one subnet twice": {file: inTwo + "networks: {a: {ipam: {config: [{subnet: 10.7.0.0/16}]}}, b: {ipam: {config: [{subnet: 10.7.4.0/24}]}}}\n",
			want: "networks.b: subnet 10.7.4.0/24 overlaps with network shop_a"},
		"encryption that is off": {file: inTwo + "networks: {a: {}, b: {driver_opts: {encrypted: \"true\"}}}\n", want: "networks.b: option encrypted", change: func(s *clitest.Swarm) {
			s.Cluster.Cluster.Spec.Networks = &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}
		}},
		"a global service with a pinned volume": {file: "services: {web: {image: nginx, volumes: [\"data:/d\"], deploy: {mode: global}}}\nvolumes: {data: {}}\n",
			want:   "services.web.volumes: volume shop_data is pinned to node",
			change: func(s *clitest.Swarm) { s.AddVolume(0, "shop_data", 0).Pinned = true }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStackTest(t)
			s.write("shop.yml", tt.file)
			if tt.change != nil {
				tt.change(s.swarm)
			}
			check(t, s.run("deploy", "shop", "-d"), 1, "", tt.want)
			s.wantNoChange()
		})
	}
}

func TestNetworksWithSubnetsAreCreatedFirst(t *testing.T) {
	t.Parallel()
	s := newStackTest(t)
	s.write("shop.yml", "services: {web: {image: nginx, networks: [a, b]}}\nnetworks: {a: {}, b: {ipam: {config: [{subnet: 10.0.2.0/24}]}}}\n")
	check(t, s.run("deploy", "shop", "-d"), 0, "Creating network shop_b\nCreating network shop_a\n")
}

func TestADeploymentChangesTheOptionsOfAVolumeOnlyBeforeItsFirstUse(t *testing.T) {
	t.Parallel()
	s := newStackTest(t)
	const file = "services: {web: {image: nginx, volumes: [\"data:/d\"]}}\nvolumes: {data: {driver_opts: {type: none, o: bind, device: /srv/%s}}}\n"
	s.write("shop.yml", fmt.Sprintf(file, "one"))
	check(t, s.run("deploy", "shop", "-d"), 0, "Creating service shop_web\n")
	v := s.swarm.AddVolume(0, "shop_data", 0, "shop_web").GetVolume()
	v.Options, v.Tasks = map[string]string{"type": "none", "o": "bind", "device": "/srv/one"}, [][]byte{clitest.ID("task")}
	s.write("shop.yml", fmt.Sprintf(file, "two"))
	check(t, s.run("deploy", "shop", "-d"), 1, "", "with device=/srv/one, and the service would have device=/srv/two; keep the options")
	s.wantNoChange()
	v.Unused = true
	check(t, s.run("deploy", "shop", "-d"), 0, "Updating service shop_web\n")
}

func TestADeploymentChangesNothingIfSeveralNodesHaveTheDataOfANewPin(t *testing.T) {
	t.Parallel()
	const (
		alone   = "services: {app: {image: nginx}, db: {image: postgres, volumes: [\"data:/d\"]}}\n"
		shared  = "services: {app: {image: nginx, volumes: [\"data:/d\"]}, db: {image: postgres, volumes: [\"data:/d\"]}}\n"
		plain   = "volumes: {data: {}}\n"
		pinned  = "volumes: {data: {driver_opts: {pin: \"true\"}}}\n"
		refusal = "services.db.volumes: volume shop_data cannot be pinned: 2 nodes have data with this name"
	)
	for name, tt := range map[string]struct {
		before, services string
		chosen, refused  bool
	}{
		"a new stack":                      {services: alone, refused: true},
		"two services with their own data": {before: shared + plain, services: shared, refused: true},
		"an operator has chosen a node":    {services: alone, chosen: true},
		"the only user keeps its data":     {before: alone + plain, services: alone},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStackTest(t)
			if tt.before != "" {
				s.write("shop.yml", tt.before)
				check(t, s.run("deploy", "shop", "-d"), 0, "Creating service shop_db\n")
			}
			s.swarm.AddVolume(0, "shop_data", 0)
			s.swarm.AddVolume(1, "shop_data", 0).Pinned = tt.chosen
			s.write("shop.yml", tt.services+pinned)
			if r := s.run("deploy", "shop", "-d"); tt.refused {
				check(t, r, 1, "", refusal, "ctl volume create --opt pin=true --node NODE shop_data")
				s.wantNoChange()
			} else {
				check(t, r, 0, "service shop_db\n")
			}
		})
	}
}
