//go:build lab

package docker

import (
	"os"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// A stage is a swarm with the manager m1 and the worker w1.
type stage struct {
	*fixture.Stage
	program string // the path of the docker command on the hosts
}

// docker runs the docker command on m1, and checks its output.
func (s stage) docker(line string, want ...string) string {
	s.Helper()
	return s.Must("m1", s.client()+line, want...)
}

func (s stage) client() string {
	return "env DOCKER_CONFIG=/run/docker-config DOCKER_HOST=unix:///run/docker.sock " + s.program + " "
}

// The sockets for programs in containers. Each has a role.
const (
	discoverySocket = "/run/skep/docker/docker.sock"
	viewerSocket    = "/run/skep/docker/viewer.sock"
)

// restartWithSockets restarts the daemon of a host with these sockets.
func (s stage) restartWithSockets(host string) {
	s.Helper()
	if err := s.Hosts[host].StopDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.startWithSockets(host)
}

func (s stage) startWithSockets(host string) {
	s.Helper()
	if err := s.Hosts[host].StartDaemon(s.Ctx, "--docker-socket", discoverySocket+",role=discovery", "--docker-socket", viewerSocket+",role=viewer"); err != nil {
		s.Fatal(err)
	}
}

func TestClientsOfDockersAPI(t *testing.T) {
	program := testenv.Built(t, "SKEP_DOCKER")
	s := stage{fixture.NewSwarm(t, "m1", "w1"), "/run/docker-command"}
	for host := range s.Hosts {
		s.Must(host, "ln -s "+s.Share(host, program)+" "+s.program)
	}
	s.restartWithSockets("m1")
	s.restartWithSockets("w1")
	s.Until("m1", "ctl node ls", "Leader")
	s.Must("m1", `nohup ctl context serve --docker unix:///run/docker.sock >/tmp/serve 2>&1 </dev/null &`)
	s.Until("m1", s.client()+"node ls", "m1")
	token := strings.TrimSpace(s.docker("swarm join-token -q worker"))
	s.Must("w1", "ctl swarm join --token "+token+" m1:2377")
	s.Until("m1", s.client()+"node ls --filter name=w1", "Ready")

	for _, part := range []struct {
		name string
		run  func(stage)
	}{
		{"objects", objects}, {"services", services}, {"containers", containers}, {"files", files}, {"programs", programs}, {"discovery", discovery},
		{"viewer", viewer}, {"newest", newest}, {"stacks", stacks}, {"swarm", swarm}, {"events", events},
		{"inspect", inspect}, {"worker", worker}, {"removal", removal},
	} {
		t.Run(part.name, func(t *testing.T) { part.run(stage{s.In(t), s.program}) })
	}
}

// objects creates what the service of the next steps uses.
func objects(s stage) {
	s.docker("network create --driver overlay front")
	s.docker("network create --driver overlay unused")
	s.docker("network rm unused", "unused")
	s.docker("network ls", "front", "overlay", "host")
	s.docker("network inspect front", `"Scope": "swarm"`)
	s.Must("m1", "printf honey | "+s.client()+"secret create key - && printf page1 | "+s.client()+"config create page -")
	s.docker("secret ls", "key")
	s.docker("config inspect --pretty page", "page1")
	s.docker("volume create --label a=b data", "data")
	s.docker("volume ls -q --filter label=a=b", "data")
}

// services waits for each change as the docker command does: until the tasks run and have been monitored.
func services(s stage) {
	s.docker(`service create --name web --replicas 2 --update-parallelism 2 --update-monitor 500ms --rollback-parallelism 2 --rollback-monitor 500ms --network front --secret key --config source=page,target=/page `+
		`--mount type=volume,source=data,target=/data --publish published=8080,target=80,mode=host --env FROM=service --stop-grace-period 1s `+
		`--label traefik.enable=true --label traefik.http.services.web.loadbalancer.server.port=80 --label prometheus.port=80 `+
		`alpine sh -c 'cat /run/secrets/key /page; echo; exec sleep 1d'`, "verify: Service", "converged")
	s.Until("m1", s.client()+"service logs web", "honeypage1")
	s.docker("service ls", "web", "replicated", "2/2", "alpine:latest")
	s.docker("service inspect --pretty web", "Networks: front", "FROM=service")
	s.docker("service update --env-add MORE=later web", "converged")
	s.docker("service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Env}}' web", "FROM=service", "MORE=later")
	s.docker("service rollback web", "rollback")
	s.docker("service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Env}}' web", "[FROM=service]")
	s.docker("service scale web=1", "web scaled to 1", "converged")
	s.docker("service ps --filter desired-state=running web", "web.1", "Running")
}

func containers(s stage) {
	s.Until("m1", s.client()+"ps -q --filter label=com.docker.swarm.service.name=web --filter status=running | wc -l", "1")
	s.docker("inspect -f '{{.State.Status}} {{.Config.Env}}' web.1", "running [FROM=service]")
	s.docker("inspect -f '{{.Status.State}} {{.Slot}} {{len .NodeID}} {{len .Status.ContainerStatus.ContainerID}}' $("+s.client()+"service ps -q -f desired-state=running web)", "running 1 25 25")
	s.docker("image inspect -f '{{.Os}} {{.RepoTags}}' $("+s.client()+"inspect -f '{{.Image}}' web.1)", "linux [alpine:latest]")
	s.docker("pull alpine", "Digest: sha256:", "the nodes pull it")
	s.docker("logs web.1", "honeypage1")
	s.docker("stats --no-stream web.1", "web.1.", "KiB / ")
	s.docker("top web.1", "UID", "CMD", "sleep 1d")
	s.MustExit("m1", s.client()+"stop web.1", 1, "a swarm's containers belong to services")
}

// files copies in both directions, and lets the docker command choose the names of the copies.
func files(s stage) {
	s.Must("m1", "mkdir -p /tmp/conf/sub && echo one >/tmp/conf/a.txt && ln -s a.txt /tmp/conf/link && head -c 5000001 /dev/urandom >/tmp/conf/sub/b")
	s.docker("cp /tmp/conf web.1:/srv")
	s.docker("cp /tmp/conf/a.txt web.1:/srv/new.txt")
	s.docker("exec web.1 sh -c 'cat /srv/new.txt; ls /srv'", "one", "conf", "new.txt")
	s.docker("cp web.1:/srv/conf/. /tmp/back")
	s.docker("cp web.1:/srv/conf /tmp/again")
	s.Must("m1", "diff -r --no-dereference /tmp/conf /tmp/back && diff -r --no-dereference /tmp/conf /tmp/again")
	s.docker("cp -L web.1:/srv/conf/link /tmp/followed")
	s.Must("m1", "test ! -L /tmp/followed && cat /tmp/followed", "one")
	s.Must("m1", s.client()+"cp web.1:/srv/conf - | "+s.client()+"cp - web.1:/tmp")
	s.docker("exec web.1 diff -r /srv/conf /tmp/conf")
	s.MustExit("m1", s.client()+"cp web.1:/none /tmp", 1, "/none")
}

func programs(s stage) {
	s.docker("service create -d --no-resolve-image --name early --stop-signal KILL alpine sleep 1d")
	s.Must("m1", "until id=$("+s.client()+`ps -q -f name=early.) && [ -n "$id" ]; do :; done; `+s.client()+"exec $id echo runs", "runs") // as soon as it is listed
	s.docker("service rm early")
	s.MustExit("m1", s.client()+`exec -e MORE=flag web.1 sh -c 'echo $FROM $MORE; exit 7'`, 7, "service flag")
	s.MustExit("m1", s.client()+"exec web.1 no-such-program", 127, "no-such-program")
	s.MustExit("m1", s.client()+"exec web.9 true", 1, "No such container: web.9")
	s.Must("m1", "head -c 5000001 /dev/urandom >/tmp/random && "+s.client()+"exec -i web.1 cat </tmp/random | cmp - /tmp/random")
	s.Must("m1", "script -qec 'stty rows 33 cols 99; "+s.client()+`exec -it web.1 sh -c "stty size; tty"' /dev/null`, "33 99", "/dev/pts/")
	s.docker(`exec -d web.1 sh -c 'echo done >/tmp/detached'`)
	s.Until("m1", s.client()+"exec web.1 cat /tmp/detached", "done")
	s.MustExit("m1", "timeout -s KILL 1 "+s.client()+"exec web.1 sleep 777", 137)
	s.Until("m1", "ctl top web.1 --format '{{.CMD}}' | sort | tail -n 1", "sleep 1d") // sleep 777 would be after it
}

// discovery runs the code with which Traefik and Prometheus find services, at a socket that cannot do more.
func discovery(s stage) {
	address := strings.TrimSpace(s.docker(`inspect -f '{{(index .NetworkSettings.Networks "front").IPAddress}}' web.1`))
	node := s.Hosts[strings.TrimSpace(s.docker("service ps --filter desired-state=running --format '{{.Node}}' web"))].Address().String()
	s.Subtest("Traefik", func(t *testing.T) {
		testenv.Long(t) // its build takes minutes
		s.In(t).Must("m1", clientProgram(s.In(t), "traefik")+" "+discoverySocket, "web http://"+address+":80\n", "Host(`web`)")
	})
	s.Subtest("Prometheus", func(t *testing.T) {
		s, find := s.In(t), clientProgram(s.In(t), "prometheus")+" "+discoverySocket
		s.Must("m1", find+" tasks", address+":8080 ", node+":8080 ", "__meta_dockerswarm_service_name=web")
		// The example in docs/reference/metrics.md selects tasks by these labels.
		s.Must("m1", find+" tasks | grep ^"+address+":", "__meta_dockerswarm_task_desired_state=running", "__meta_dockerswarm_network_name=front",
			"__meta_dockerswarm_service_label_prometheus_port=80")
		s.Must("m1", find+" services", "__meta_dockerswarm_service_name=web")
		s.Must("m1", find+" nodes", "__meta_dockerswarm_node_hostname=w1")
	})
	s.MustExit("m1", "DOCKER_HOST=unix://"+discoverySocket+" "+s.program+" service rm web", 1, "the role operator is required to remove a service, and this socket has the role discovery")
}

// clientProgram returns the path on m1 of a program of tools/dockerclients.
func clientProgram(s *fixture.Stage, name string) string {
	s.Helper()
	return s.Share("m1", testenv.Built(s, "SKEP_CLIENTS", name))
}

// viewer reads everything at a socket that cannot change anything.
func viewer(s stage) {
	docker := "env DOCKER_CONFIG=/run/docker-config DOCKER_HOST=unix://" + viewerSocket + " " + s.program + " "
	for command, want := range map[string]string{
		"info": "Swarm: active", "node ls": "Leader", "node inspect --pretty w1": "Hostname:", "node ps w1": "DESIRED STATE",
		"service ls": "web", "service inspect --pretty web": "FROM=(hidden)", "service ps web": "web.1", "service logs web": "honeypage1",
		"stack ls": "NAME", "network inspect front": `"Scope": "swarm"`, "secret ls": "key", "config ls": "page", "volume ls": "data",
		"events --since 5m --until 0s": "service create", "swarm ca": "BEGIN CERTIFICATE",
	} {
		s.Subtest(command, func(t *testing.T) { s.In(t).Must("m1", docker+command, want) })
	}
	s.Must("m1", `printf '%s\n' 'version: "3.8"' 'services: {app: {image: alpine}}' >/tmp/app.yml`) // Docker 20.10 needs the version
	for command, role := range map[string]string{
		"service create -d alpine": "operator", "service update -d --env-add A=b web": "operator", "service scale -d web=3": "operator", "service rollback -d web": "operator",
		"service rm web": "operator", "stack deploy -c /tmp/app.yml app": "operator", "network create -d overlay other": "operator", "network rm front": "operator",
		"secret create other /tmp/app.yml": "operator", "secret rm key": "operator", "config create other /tmp/app.yml": "operator", "config rm page": "operator",
		"volume create other": "operator", "volume rm m1/data": "operator",
		"node update --label-add a=b w1": "admin", "node rm --force w1": "admin", "swarm update --task-history-limit 2": "admin", "swarm unlock-key": "rotator",
	} {
		s.Subtest(command, func(t *testing.T) {
			s.In(t).MustExit("m1", docker+command, 1, "the role "+role+" is required", "this socket has the role viewer")
		})
	}
}

// newest uses Docker's own client in Go, which is newer than the docker command.
func newest(s stage) {
	s.Must("m1", clientProgram(s.Stage, "moby")+" /run/docker.sock", "variables [A=1 B=2] secrets 1 configs 1", "event create moby", "event remove moby", "version 1.50")
}

func stacks(s stage) {
	s.Must("m1", `printf '%s\n' 'version: "3.8"' 'services:' '  app: {image: alpine, command: sleep 1d, stop_grace_period: 1s, configs: [page], secrets: [word], volumes: ["data:/data"], ports: [`+
		`{target: 81, published: 8081, mode: host}, {target: 82, published: 8082}], deploy: {replicas: 2}}' `+
		`'configs: {page: {file: ./page}}' 'secrets: {word: {file: ./page}}' 'volumes: {data: {}}' >/tmp/shop.yml && echo page2 >/tmp/page`)
	s.docker("stack deploy -c /tmp/shop.yml shop", "Creating service shop_app")
	s.docker("stack ls", "shop")
	s.Until("m1", s.client()+"stack services shop", "2/2")
	s.docker("stack ps shop", "shop_app.1", "shop_app.2")
	s.docker("stack deploy -c /tmp/shop.yml shop", "Updating service shop_app")
	for range 2 { // while the tasks of the removed stack still end, with its objects, names and ports
		s.Must("m1", s.client()+"stack rm shop && "+s.client()+"stack deploy -c /tmp/shop.yml shop", "Removing network shop_default", "Creating network shop_default", "Creating service shop_app")
		s.Until("m1", s.client()+"stack services shop", "2/2")
		s.Must("m1", "ctl stack rm shop && ctl stack deploy -c /tmp/shop.yml shop", "Creating service shop_app", "converged")
	}
	s.docker("stack rm shop", "Removing service shop_app")
	s.Until("m1", s.client()+"stack ls --format '{{.Name}}'; "+s.client()+"config ls -q --filter name=shop", "")
}

func swarm(s stage) {
	s.docker("node update --label-add zone=a w1")
	s.docker("node inspect --pretty w1", "zone=a")
	s.docker("node ps w1", "DESIRED STATE")
	s.docker("node promote w1", "promoted to a manager")
	s.Until("m1", s.client()+"node ls --filter name=w1", "Reachable")
	s.docker("node demote w1", "demoted in the swarm")
	s.docker("info", "Swarm: active", "Nodes: 2")
	s.docker("swarm update --task-history-limit 3", "Swarm updated")
	s.docker("swarm ca", "BEGIN CERTIFICATE")
	s.MustExit("m1", s.client()+"swarm unlock-key", 1, "no unlock key is set")
}

// events removes the service first, so that the log has the whole life of its containers.
func events(s stage) {
	s.docker("service rm web")
	s.Until("m1", s.client()+"ps -q", "")
	s.docker("network prune -f", "front")
	s.docker("secret rm key")
	s.docker("config rm page")
	s.docker("volume rm m1/data w1/data")
	s.docker("events --since 5m --until 0s", "service create", "service update", "service remove", "container start", "container die", "exitCode=", "network remove")
}

// removal removes a node. A node that works is only removed with force, and not while it has the data of a volume.
func removal(s stage) {
	s.MustExit("m1", s.client()+"node rm m1", 1, "manager")
	s.MustExit("m1", s.client()+"node rm --force w1", 1, "has the data of volume probe")
	s.Must("m1", "ctl service rm probe")
	s.Until("m1", "ctl volume rm probe", "probe")
	s.MustExit("m1", s.client()+"node rm w1", 1, "is not down and can't be removed")
	s.docker("node rm --force w1", "w1")
	s.Until("m1", s.client()+"node ls -q --filter name=w1", "")
}
