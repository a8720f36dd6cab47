//go:build lab

package volumes

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
)

// plainStack has no volume options. The database comes first, and only its cron job says which node both need.
const plainStack = `x-quick: &quick {image: alpine, stop_grace_period: 1s}
services:
  db:
    <<: *quick
    command: [sh, -c, "echo start >>/data/log; trap 'echo stop >>/data/log; exit' TERM; sleep 1d & wait"]
    volumes: ["data:/data", "logs:/logs"]
    deploy: {update_config: {order: start-first, monitor: 500ms}}
  cron:
    <<: *quick
    command: [sh, -c, "until grep -q start /data/log; do sleep 0.1; done"]
    volumes: ["data:/data"]
    depends_on: [db]
    deploy: {mode: replicated-job, placement: {constraints: [node.hostname==w1]}}
  shipper:
    <<: *quick
    command: [sleep, 1d]
    volumes: ["logs:/logs:ro"]
    depends_on: [db]
    deploy: {mode: global, update_config: {monitor: 500ms}}
volumes: {data: {}, logs: {}}
`

func TestAPlainStackKeepsItsDataAndItsOnlyWriter(t *testing.T) {
	s := fixture.NewSwarm(t, "m1", "w1")
	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	s.Must("m1", "cat >/tmp/shop.yml <<'END'\n"+plainStack+"END")
	const deploy = "ctl stack deploy -c /tmp/shop.yml shop"
	s.Must("m1", deploy)
	s.Must("m1", `ctl volume ls --format '{{.Name}} {{.Node}} [{{.Pinned}}]'`, "shop_data w1 [yes]\n", "shop_logs m1 []\n", "shop_logs w1 []\n")

	s.MustExit("m1", "ctl service scale shop_db=2", 1, "2 tasks would write to the pinned volume shop_data", "sharing=all")
	s.Must("m1", "ctl service update -q --force shop_db")
	s.Must("m1", "ctl stack rm shop")
	s.Until("m1", "ctl network ls -q --filter name=shop_default", "")
	s.Must("m1", deploy)

	s.Must("m1", `sed -i 's/^  db:/  postgres:/; s/\[db\]/[postgres]/' /tmp/shop.yml`)
	s.MustExit("m1", deploy, 1, "service shop_db has left the stack files, and still writes to volume shop_data", "--prune")
	s.Must("m1", deploy+" --prune")

	s.Must("m1", "ctl node update --availability drain w1")
	s.Until("m1", "ctl service ps shop_postgres --no-trunc --filter desired-state=running", "volume shop_data is on w1, which is drained")
	s.Must("m1", "test ! -e /var/lib/skep/volumes/shop_data")
	if got, want := s.Must("w1", "cat /var/lib/skep/volumes/shop_data/_data/log"), strings.Repeat("start\nstop\n", 4); got != want {
		t.Errorf("the log of the volume is %q, want %q", got, want)
	}
}
