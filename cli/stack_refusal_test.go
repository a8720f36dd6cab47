package cli_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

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
		file string
		want string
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
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inShop(t, func(s shop) {
				s.write("shop.yml", tt.file)
				check(t, s.run("deploy", "shop", "-d"), 1, "", tt.want)
				s.wantNoChange()
			})
		})
	}
}

func TestNetworksWithSubnetsAreCreatedFirst(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", "services: {web: {image: nginx, networks: [a, b]}}\nnetworks: {a: {}, b: {ipam: {config: [{subnet: 10.0.2.0/24}]}}}\n")
		check(t, s.run("deploy", "shop", "-d"), 0, "Creating network shop_b\nCreating network shop_a\n")
	})
}

func TestTheRefusalsOfADryRunHaveTheirLines(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.Network("taken", "10.9.0.0/24")
		s.write("shop.yml", "services:\n  web:\n    image: nginx\n    volumes: [data:/data]\n    deploy: {replicas: 2}\nnetworks:\n  default: {ipam: {config: [{subnet: 10.9.0.0/24}]}}\nvolumes: {data: {driver_opts: {pin: 'true'}}}\n")
		for _, command := range []string{"deploy", "diff"} {
			check(t, s.run(command, "shop"), 1, "", "ctl: shop.yml: line 4: services.web.volumes: 2 tasks would write to the pinned volume shop_data",
				"\nctl: shop.yml: line 7: networks.default: subnet 10.9.0.0/24 overlaps with network taken (10.9.0.0/24); choose another subnet, or omit the subnet to get a free one\n")
			s.wantNoChange()
		}
	})
}

func TestAStackWithAFaultDoesNotWaitForARegistry(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", "services: {web: {image: nginx, networks: [out]}}\nnetworks: {out: {external: true}}\n")
		check(t, s.run("deploy", "shop"), 1, "", "line 2: networks.out: network out does not exist")
		s.wantNoChange()
		if n := s.Registry.Questions.Load(); n > 0 {
			t.Errorf("got %d questions for the registry, want none", n)
		}
	})
}

func TestAManagerOfThePreviousVersionIsRefusedWithTheNextStep(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		for command, method := range map[string]string{"deploy": "DeployStack", "diff": "DiffStack"} {
			s.Fail(method, errdefs.ErrNotImplemented)
			check(t, s.run(command, "shop"), 1, "", "has version 0.4 and does not run deployments", "hint: upgrade the managers")
		}
		s.Fail("CancelDeployment", errdefs.ErrNotImplemented)
		s.Ctl("stack rm shop")
	})
}

func TestADeploymentChangesNothingBelowTheFloor(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.ReopenBelowFloor(5)
		s.write("shop.yml", "services: {web: {image: nginx}}\n") // its network comes before the service
		check(t, s.run("deploy", "shop", "-d", "--prune"), 1, "", "this swarm is at feature level 5")
		s.wantNoChange()
		check(t, s.run("diff", "shop"), 0, "+ service shop_web", "")
	})
}

func TestADeploymentFailsIfANetworkWouldStayMoreOpenThanItsFileSays(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		first, second string
		code          int
		want          string
	}{
		{"{}", "{internal: true}", 1, "networks.back: network shop_back exists without internal: true, and a network never changes"},
		{"{}", "{internal: true, external: true, name: shop_back}", 1, "networks.back.internal: the external network shop_back is not internal"},
		{"{internal: true}", "{internal: true, external: true, name: shop_back}", 0, ""},
		{"{driver_opts: {metadata: allow}}", "{}", 1, "exists with the option metadata=allow"},
		{"{driver_opts: {teams: connect}}", "{}", 1, "exists with the option teams=connect"},
		{"{}", `{driver_opts: {encrypted: ""}}`, 1, "networks.back.driver_opts.encrypted: the swarm does not encrypt its networks"},
		{"{internal: true}", "{}", 0, "warning: shop.yml: line 2: networks.back: network shop_back exists with other settings"},
		{"{}", "{internal: true, name: shop_back2}", 0, ""},
	} {
		inShop(t, func(s shop) {
			if err := s.SetNetworks(&modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}); err != nil {
				s.Fatal(err)
			}
			const file = "services: {db: {image: postgres, networks: [back]}}\nnetworks: {back: %s}\n"
			s.write("shop.yml", fmt.Sprintf(file, tt.first))
			check(t, s.run("deploy", "shop", "-d"), 0, "", "")
			s.write("shop.yml", fmt.Sprintf(file, tt.second))
			if check(t, s.run("deploy", "shop", "-d"), tt.code, "", tt.want); tt.code != 0 {
				s.wantNoChange()
			}
		})
	}
}

func TestARestrictionThatContainersWouldNotGetIsRefused(t *testing.T) {
	t.Parallel()
	for key, values := range map[string][]string{
		"security_opt": {`["seccomp=strict.json"]`, `["apparmor:shop"]`, `["label=level:s0:c1"]`, `["no-new-privilege"]`},
		"userns_mode":  {"privat", "auto"},
	} {
		for _, value := range values {
			inShop(t, func(s shop) {
				s.write("shop.yml", fmt.Sprintf("services: {web: {image: nginx, %s: %s}}\n", key, value))
				check(t, s.run("deploy", "shop", "-d"), 1, "", "--ignore services.web."+key)
				s.wantNoChange()
				check(t, s.run("deploy", "shop", "-d", "--ignore", key), 0, "", "ignored: ")
			})
		}
	}
}

func TestAStackWithManyOrLongFaultsGetsAShortReport(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		for _, setting := range []string{"imgae: x", "image: x, isolation: hyperv"} {
			s.write("shop.yml", "services: {"+numbered("s%d: {"+setting+"}", 130)+"}\n")
			r := s.run("diff", "shop")
			if check(t, r, 1, "", "ctl: 30 more errors"); strings.Count(r.Err, "shop.yml: line 1") != 100 {
				t.Errorf("%s: got %d errors, want 100", setting, strings.Count(r.Err, "shop.yml: line 1"))
			}
		}
		s.write("shop.yml", "services: {web: {image: x, isolation: "+strings.Repeat("ä", 1<<20)+"}}\n")
		r := s.run("diff", "shop")
		if check(t, r, 1, "", "it applies only to containers of Windows"); len(r.Err) > 5000 {
			t.Errorf("got %d bytes of errors", len(r.Err))
		}
	})
}
