//go:build lab

package docker

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/internal/testenv"
)

// shopFile refers to a secret and a config that exist in Docker only.
const shopFile = `version: "3.8"
services:
  db:
    image: alpine
    command: sh -c 'cat /run/secrets/db-password /etc/shop.conf; exec sleep 1d'
    stop_grace_period: 1s
    secrets: [db-password]
    configs: [{source: shop.conf, target: /etc/shop.conf}]
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.labels.disk == ssd]}}
secrets: {db-password: {external: true}}
configs: {shop.conf: {external: true}}
volumes: {data: {}}
`

// TestTheGuideMovesAStackFromDockerSwarm runs the commands of the guide. Another swarm of Skep, on a host of its own, stands
// for Docker Swarm: the docker command manages it, and its volume gets the path that Docker gives it.
func TestTheGuideMovesAStackFromDockerSwarm(t *testing.T) {
	testenv.Long(t)
	program := testenv.Built(t, "SKEP_DOCKER")
	shared, err := os.MkdirTemp("/var/tmp", "skep-move-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(shared) })
	s := fixture.NewHosts(t, "docker", "dev01", "dev02")
	s.Must("docker", "ctl swarm init && ctl node update --label-add disk=ssd self")
	s.Must("docker", "nohup ctl context serve --docker unix://"+shared+"/docker.sock >/tmp/serve 2>&1 </dev/null &")
	s.Until("docker", "test -S "+shared+"/docker.sock && echo listening", "listening")
	s.Must("dev01", fmt.Sprintf(`mkdir -p /run/docker /tmp/shop && cd /run/docker && printf '#!/bin/sh\nDOCKER_CONFIG=/run/docker DOCKER_HOST=unix://%s/docker.sock exec %s "$@"\n' >docker && chmod 755 docker`, shared, s.Share("dev01", program)))
	s.Must("dev01", "cat >/tmp/shop/shop.yml <<'END'\n"+shopFile+"END")
	run := func(code int, commands string, want ...string) string {
		t.Helper()
		return s.MustExit("dev01", "export PATH=/run/docker:$PATH; cd /tmp/shop\n"+commands, code, want...)
	}
	step := func(words string, changes ...string) string {
		t.Helper()
		code, err := guide.Code("../../../docs/how-to/from-docker-swarm.md", words, changes...)
		if err != nil {
			t.Fatal(err)
		}
		return code
	}
	run(0, `printf wax | docker secret create db-password - && printf 'port=1\n' | docker config create shop.conf - && docker stack deploy -c shop.yml shop`)
	s.Until("dev01", "/run/docker/docker exec shop_db.1 sh -c 'echo honey >/data/pot; cat /data/pot'", "honey")

	// Docker's managers use port 2377 on both hosts.
	for _, host := range []string{"dev01", "dev02"} {
		s.Must(host, "nohup sh -c 'while :; do busybox nc -l -p 2377 </dev/null; done' >/dev/null 2>&1 </dev/null &")
	}
	join := run(0, step("1. [Install]", "192.0.2.1="+s.Hosts["dev01"].Address().String()), "ctl swarm join --token")
	s.Must("dev02", strings.TrimSpace(join[strings.LastIndex(join, "ctl swarm join"):])+" --listen-addr 0.0.0.0:2378")
	s.Must("dev01", "ctl node promote dev02")
	s.Until("dev01", "ctl node ls", "Reachable")

	run(1, step("2. Create what"), "secret db-password does not exist", "config shop.conf does not exist")
	run(0, step("Docker shows a secret only"))
	run(0, "ctl node update --label-add disk=ssd dev01 && ctl node update --label-add disk=ssd dev02")
	run(0, "ctl stack diff -c shop.yml shop", "+ service shop_db")

	s.Must("docker", "cp -a /var/lib/skep/volumes/shop_data "+shared)
	s.Must("dev01", "mkdir -p /var/lib/docker/volumes && cp -a "+shared+"/shop_data /var/lib/docker/volumes")
	run(0, step("3. Remove the stack"))
	run(0, step("4. Deploy the stack"), "converged")
	run(0, "ctl exec shop_db.1 cat /data/pot /run/secrets/db-password /etc/shop.conf", "honey\nwaxport=1\n")
	run(0, "ctl stack ps shop", "dev01")
	run(0, "ctl volume inspect shop_data", "shop_db")
	run(0, "ctl stack deploy -c shop.yml shop", "nothing has changed")

	run(0, "ctl stack rm --detach=false shop && docker stack deploy -c shop.yml shop", "Creating service shop_db")
	s.Until("dev01", "/run/docker/docker exec shop_db.1 cat /data/pot", "honey")
}
