package cli_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const shopFile = `services:
  web:
    image: nginx:1
    ports: ["8080:80"]
    secrets: [key]
    configs: [{source: page, target: /index.html}]
    volumes: ["data:/data"]
    deploy: {replicas: 2, update_config: {monitor: 1ms}}
  db:
    image: postgres:17
    deploy: {update_config: {monitor: 1ms}}
volumes: {data: {}}
secrets: {key: {file: ./key}}
configs: {page: {content: hello}}
`

// A shop is a swarm, and a directory with the stack file shop.yml.
type shop struct {
	*clitest.Swarm
	dir string
	// before is the state before the last command.
	before *atomic.Pointer[store.Snapshot]
}

func inShop(t *testing.T, test func(shop)) {
	t.Helper()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) { test(newShop(s)) })
}

func newShop(swarm *clitest.Swarm) shop {
	s := shop{swarm, swarm.TempDir(), &atomic.Pointer[store.Snapshot]{}}
	s.write("key", "hunter2")
	s.write("shop.yml", shopFile)
	return s
}

func (s shop) write(name, text string) {
	s.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
		s.Fatal(err)
	}
}

// run runs "ctl stack COMMAND -c shop.yml" with more arguments. The error output has no directory.
func (s shop) run(command string, args ...string) clitest.Result {
	s.Helper()
	s.ForgetCalls()
	s.before.Store(s.Snapshot())
	r := s.RunIn(s.Context(), iostreams.Streams{Environ: func() []string { return []string{"TAG=2"} }},
		slices.Concat([]string{"stack", command, "-c", filepath.Join(s.dir, "shop.yml")}, args)...)
	r.Err = strings.ReplaceAll(r.Err, s.dir+"/", "")
	return r
}

// wantNoChange checks that the last command has changed nothing.
func (s shop) wantNoChange() {
	s.Helper()
	if before, after := objectsOf(s.before.Load()), objectsOf(s.Snapshot()); !slices.Equal(before, after) {
		s.Errorf("the command has changed the objects from %q to %q", before, after)
	}
}

// objectsOf describes the services, networks, secrets and configs without what the managers write by themselves.
func objectsOf(snap *store.Snapshot) (all []string) {
	for svc := range snap.Services() {
		all = append(all, fmt.Sprint(svc.GetSpec(), svc.GetLastRevision(), svc.GetRemoving(), len(svc.GetJob().GetRuns())))
	}
	for n := range snap.Networks() {
		all = append(all, fmt.Sprint(n.GetSpec(), n.GetRemoving()))
	}
	for _, kind := range []modelv1.FileKind{modelv1.FileKind_FILE_KIND_SECRET, modelv1.FileKind_FILE_KIND_CONFIG} {
		for f := range snap.Files(kind) {
			all = append(all, fmt.Sprint(f.GetSpec(), f.GetMeta().GetVersion()))
		}
	}
	return all
}

// imageOf returns the image of a service.
func imageOf(s *clitest.Swarm, service string) string {
	return s.View(service).GetTemplate().GetContainer().GetImage()
}

func TestASecondDeploymentChangesNothing(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		check(t, s.run("deploy", "shop"), 0, "Creating network shop_default\nCreating secret shop_key\nCreating config shop_page\nCreating service shop_db\nCreating service shop_web\n",
			"overall progress: 2 out of 2 services\n")
		if r := s.run("deploy", "shop"); r.Code != 0 || r.Out != "" || !strings.Contains(r.Err, "ctl: stack shop: nothing has changed\n") {
			t.Errorf("the second deployment printed %q and %q, exit %d", r.Out, r.Err, r.Code)
		}
		s.wantNoChange()
		if r := s.run("diff", "shop"); r.Code != 0 || r.Out != "" {
			t.Errorf("the differences are %q, exit %d, stderr %q; want none", r.Out, r.Code, r.Err)
		}
	})
}

func TestDiffShowsWhatADeploymentChanges(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		check(t, s.run("deploy", "shop", "-d"), 0, "Creating service shop_web\n")
		web, _, _ := strings.Cut(shopFile, "  db:\n")
		_, rest, _ := strings.Cut(shopFile, "volumes: {data")
		s.write("shop.yml", strings.NewReplacer("nginx:1", "nginx:$TAG", "replicas: 2", "replicas: 3").Replace(web)+"    environment: {A: b}\nvolumes: {data"+rest)
		const want = "~ service shop_web\n    ~ deploy.replicas: 2 -> 3\n" +
			"    + environment.A\n    ~ image: nginx:1 -> nginx:2\n- service shop_db\n"
		if r := s.run("diff", "shop", "--prune"); r.Code != 0 || r.Out != want {
			t.Errorf("the differences are\n%s\nwant\n%s\nexit %d, stderr %q", r.Out, want, r.Code, r.Err)
		}
		s.wantNoChange()
		check(t, s.run("deploy", "shop", "--prune"), 0, "Updating service shop_web\nRemoving service shop_db\n", "overall progress: 1 out of 1 services\n")
		s.Await("the end of shop_db", func() bool { return s.Snapshot().ServiceByName("shop_db") == nil })
		if got := s.Ctl("service ls --format '{{.Name}} {{.Replicas}} {{.Image}}'"); got != "shop_web 3/3 nginx:2\n" {
			t.Errorf("the services are %q, want shop_web with 3 replicas of nginx:2", got)
		}
	})
}

func TestADeploymentChecksEverythingFirst(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		file   string
		before string
		want   []string
	}{
		"faults in the file": {file: "services:\n  web:\n    image: nginx:1\n    runtime: runsc\n  db:\n    image: postgres\n    deploy: {mode: global, replicas: 2}\n  job:\n    image: backup\n    working_dir: data\n", want: []string{
			"ctl: shop.yml: line 4: services.web.runtime: not supported\n", "ctl: shop.yml: line 7: services.db.deploy.replicas: a service in mode global has one task on each node\n",
			"ctl: shop.yml: line 8: services.job: working directory \"data\": want an absolute path",
			"ctl: hint: to leave out a setting that is not supported: --ignore services.web.runtime\n"}},
		"mistakes of all kinds": {file: "services:\n  web:\n    imgae: nginx\n    ports: [\"7070:80\"]\n  db:\n    image: postgres\n    ports: [\"7070:5432\"]\n" +
			"    deploy: {replicas: []}\nsecrets:\n  key: {file: missing}\n", want: []string{
			"ctl: shop.yml: line 3: services.web.imgae: there is no such setting\n" +
				"ctl: shop.yml: line 8: services.db.deploy.replicas: want whole number or text, got list\n" +
				"ctl: shop.yml: line 4: services.web.ports: port 7070/tcp is already published by service shop_db\n" +
				"ctl: shop.yml: line 10: secrets.key.file: open missing: no such file or directory\n"}},
		"faults that managers find": {file: "services:\n  web:\n    image: nginx:1\n    working_dir: data\n  db:\n    image: UPPER\n", want: []string{
			`ctl: shop.yml: line 2: services.web: working directory "data": want an absolute path`, "ctl: shop.yml: line 5: services.db: image \"UPPER\""}},
		"a service of another stack": {file: shopFile, want: []string{"ctl: shop.yml: line 2: services.web: service shop_web exists, and is not in stack shop\n"},
			before: "service create -d --name shop_web nginx"},
		"ports of the swarm": {file: "services:\n  web:\n    image: nginx\n    ports:\n      - 2377:80\n  db:\n    image: postgres\n    ports: [\"22:22\", \"51820:53/udp\", \"53:53/udp\"]\n", want: []string{
			"ctl: shop.yml: line 4: services.web.ports: port 2377: the managers of the swarm use it\n",
			"ctl: shop.yml: line 8: services.db.ports: port 22: operators would lose their SSH access to the nodes; " +
				"port 51820/udp: the nodes send each other the packets of containers through it\n"}},
		"a port after a range": {file: "services:\n  web:\n    image: nginx\n    ports:\n      - 8000-8002:80-82\n      - 9090:90\n      - 9090:91\n      - 9092:92\n      - 9093:93\n", want: []string{
			"ctl: shop.yml: line 7: services.web.ports.4: port 9090/tcp is already published by this service\n"}},
		"ports of the hosts' network": {file: "services:\n  web:\n    image: nginx\n    network_mode: host\n    ports: [\"8080:80\"]\n  db:\n    image: postgres\n    network_mode: host\n" +
			"    ports: [{mode: host, published: 5432, target: 5433}]\n", want: []string{
			"ctl: shop.yml: line 5: services.web.ports: port 80 of the containers cannot be published on every node, because they share the network of their host\n",
			"ctl: shop.yml: line 9: services.db.ports: port 5432 cannot lead to port 5433 of the containers, because they share the network of their host\n"}},
		"external objects with names that a shell would run": {file: "services:\n  web: {image: nginx, networks: [out], secrets: [key], configs: [page]}\n" +
			"networks:\n  out: {external: true, name: a;touch x}\nsecrets:\n  key: {external: true, name: a;touch x}\nconfigs:\n  page: {external: true, name: --help}\n", want: []string{
			`line 4: networks.out: external network: name "a;touch x": `, `line 6: secrets.key: external secret: name "a;touch x": `, `line 8: configs.page: external config: name "--help": `}},
		"a setting of Skep with a dot": {file: "services:\n  db:\n    image: postgres\n    x-skep.exclusive: true\n", want: []string{
			"ctl: shop.yml: line 4: services.db.x-skep.exclusive: want the key x-skep, with a mapping of its settings, such as x-skep: {exclusive: true}"}},
		"external objects": {file: "services:\n  web: {image: nginx, networks: [out], secrets: [key]}\nnetworks:\n  out: {external: true}\nsecrets:\n  key: {external: true, name: tls}\n", want: []string{
			"ctl: shop.yml: line 4: networks.out: network out does not exist; create it with: ctl network create out\n",
			"ctl: shop.yml: line 6: secrets.key: secret tls does not exist; create it with: ctl secret create tls FILE\n"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inShop(t, func(s shop) {
				s.write("shop.yml", tt.file)
				if tt.before != "" {
					s.Ctl(tt.before)
				}
				check(t, s.run("deploy", "shop"), 1, "", tt.want...)
				s.wantNoChange()
			})
		})
	}
}

func TestATimeoutNamesWhatEachServiceWaitsFor(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", "services: {web: {image: nginx, command: [hang], deploy: {replicas: 2}}, db: {image: postgres, command: [hang]}}")
		check(t, s.run("deploy", "shop", "--timeout", "2s"), 1, "Creating service shop_web\n",
			"waiting for stack shop to converge: shop_db: 0 of 1 tasks run, shop_web: 0 of 2 tasks run\n", `"ctl stack history shop"`)
	})
}

func TestResolveImageKeepsTheDigestsOfUnchangedImages(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		first, second := digestOf("1"), digestOf("2")
		s.write("shop.yml", "services: {web: {image: \"nginx:1\"}}\n")
		for _, tt := range []struct{ mode, digest, want string }{
			{"always", first, first}, {"never", second, first}, {"changed", second, first}, {"always", second, second},
		} {
			s.Registry.Push("nginx:1", clitest.Image{Digest: tt.digest})
			check(t, s.run("deploy", "shop", "-d", "--resolve-image", tt.mode), 0, "")
			if got := imageOf(s.Swarm, "shop_web"); !strings.HasSuffix(got, "@"+tt.want) {
				t.Errorf("after --resolve-image %s the image is %s, want the digest %s", tt.mode, got, tt.want)
			}
		}
		check(t, s.run("deploy", "shop", "--resolve-image", "sometimes"), 2, "", `--resolve-image "sometimes": want always, changed or never`)
	})
}

func TestStackFilesAreMergedAndPrinted(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", "services: {web: {image: \"nginx:${TAG}\"}}\n")
		check(t, s.run("config"), 0, "image: nginx:2\n")
		check(t, s.run("config", "--skip-interpolation"), 0, "${TAG}")
		s.Want("stack deploy shop", 2, "stack deploy: want a stack file and the name of the stack")
		s.Want("stack ps shop blog", 2, "ctl: stack ps: want one stack, got 2\n", `ctl: hint: "ctl stack ps [OPTION...] STACK"`)
		check(t, s.run("deploy", "shop", "blog"), 2, "", "ctl: stack deploy: want one stack, got 2\n", `ctl: hint: "ctl stack deploy [OPTION...] STACK"`)
	})
}

func TestTheHintLeavesOutEverySettingThatIsNotSupported(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", "services: {web: {image: alpine, volumes: [one:/one, two:/two]}}\nvolumes:\n  one: {driver: rexray}\n  two: {driver: rexray}\n")
		const flags = "--ignore volumes.one.driver --ignore volumes.two.driver"
		check(t, s.run("deploy", "--detach", "shop"), 1, "", "which keeps the data on one node", "not supported: "+flags+"\n")
		if r := s.run("deploy", append(strings.Fields(flags), "--detach", "shop")...); r.Code != 0 {
			t.Errorf("with the flags of the hint: exit %d, %s", r.Code, r.Err)
		}
	})
}

func TestASwappinessOfZeroIsNotDroppedSilently(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", "services:\n  a: {image: 'a:1', mem_swappiness: 0}\n  b: {image: 'b:1'}\n  c: {image: 'c:1', mem_swappiness: 10}\n")
		r := s.run("diff", "shop")
		if r.Code != 0 || strings.Count(r.Err, "mem_swappiness") != 1 || !strings.Contains(r.Err, "line 2: services.a.mem_swappiness: 0 has no effect") {
			t.Errorf("exit %d, stderr %q; want one warning, about service a", r.Code, r.Err)
		}
	})
}

func TestAHostPortWithoutANumberKeepsTheChosenOne(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		deploy := s.Deploy("web: {image: app, ports: [{target: 80, mode: host}]}")
		s.Ctl(deploy)
		s.Want(deploy, 0, "nothing has changed")
	})
}

func TestADeploymentWarnsOfAnOlderVersionOfAnExternalSecret(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		owner := func(data string) string {
			line := s.DeployFiles(map[string]string{"key": data, "stack.yml": "secrets: {key: {file: key}}\nservices: {db: {image: app, secrets: [key]}}"})
			return line + " --update-secrets --update-shared"
		}
		user := s.DeployFiles(map[string]string{"stack.yml": `
secrets: {s_key: {external: true}}
services: {job: {image: app, command: [complete], secrets: [s_key], deploy: {mode: replicated-job}}}`}) + "2"
		s.Ctl(owner("old"))
		s.Ctl(user)
		s.Ctl(owner("new"))
		s.Want(user, 0, "services.job.secrets: the service uses another version of s_key;")
	})
}
