//go:build lab

package suppliers

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/testenv"
)

// supplyStack has a job with the fewest rights that a container can have, which replaces the secret "value" by its task's id.
const supplyStack = `cat >/tmp/supply.yml <<'END'
services:
  job:
    image: alpine
    user: "1000"
    read_only: true
    cap_drop: [ALL]
    environment: {TASK: "{{.Task.ID}}", PATH: /bin}
    command: [sh, -ec, 'ctl login; echo $$TASK | ctl secret rotate value -; ! echo >>/.skep-bin/ctl; ctl logout']
    x-skep: {schedule: "0 0 29 2 *", identity: {login: true}}
    deploy: {restart_policy: {condition: none}}
secrets:
  value: {external: true, x-skep: {supplied: true}}
END
ctl stack deploy -q -c /tmp/supply.yml supply`

func TestATaskLogsInToItsOwnSwarmOnlyByARule(t *testing.T) {
	s := newSwarm(t)
	defer s.logOnFailure("supply_job", "direct")
	s.do("ctl swarm update --default-userns private\n" + supplyStack + "\nctl issuer allow --service direct --role viewer")
	s.failJob("supply_job", "ctl issuer allow --service supply_job --role ROLE")
	s.do("ctl issuer allow --service supply_job --role supplier --secret value; ctl service update -q --force supply_job")
	s.do("ctl secret ls --format '{{.Name}} {{.Version}}'", "value 2")

	// ctl can be the program of a task, and a token never goes to an address from the command line.
	s.do("ctl service create -q --name direct --mode replicated-job --restart-condition none --identity-opt login=true alpine ctl login")
	s.MustExit("m1", `ctl service run direct sh -c 'ctl login $(cat $SKEP_TASK_LOGIN/address)'`, 1, "for people")

	s.MustExit("m1", `ctl service run direct env SKEP_ID_TOKEN=other ctl login`, 1, "the token in SKEP_ID_TOKEN")

	// A team reaches the managers only with the allowance that it needed before.
	s.do("ctl team create shop; ctl issuer allow --service shop_watch --team shop")
	s.do("ctl service create -q --name shop_watch --init --identity-opt login=true alpine sleep 1d")
	s.do("! ctl exec shop_watch.1 ctl login --timeout 2s 2>&1", "reaches the managers")
	s.do("ctl team update --allow node-port=2377 shop")
	s.Until("m1", "ctl exec shop_watch.1 sh -c 'ctl login && ctl service ls -q | wc -l'", "1\n")
}

func TestTasksLogInAfterAllManagersWereReplaced(t *testing.T) {
	testenv.Long(t)
	s := fixture.NewHosts(t, "m1", "m2", "m3", "n1", "n2", "n3", "w1")
	s.Ctx, s.Patience = t.Context(), 3*time.Minute
	s.Must("m1", "ctl swarm init --availability drain")
	join := func(host, flags, role, at string) {
		token := strings.TrimSpace(s.Must(at, "ctl swarm join-token -q "+role))
		s.Must(host, "ctl swarm join "+flags+" --token "+token+" "+at+":2377")
	}
	join("m2", "--availability drain", "manager", "m1")
	join("m3", "--availability drain", "manager", "m1")
	join("w1", "", "worker", "m1")
	s.Must("m1", "set -e; "+supplyStack+`
ctl issuer allow --service supply_job --role supplier --secret value
ctl issuer allow --service watch --role viewer
ctl service create -q --name watch --init --identity-opt login=true alpine sleep 1d
ctl exec watch.1 ctl login`)
	task := s.Must("m1", "ctl service ps -q watch")

	for _, step := range []struct{ lost, next, admin string }{{"m1", "n1", "m2"}, {"m2", "n2", "n1"}, {"m3", "n3", "n1"}} {
		if err := s.Hosts[step.lost].Kill(); err != nil {
			t.Fatal(err)
		}
		s.Until(step.admin, "ctl node ls --filter name="+step.lost, "Down")
		s.Must(step.admin, "ctl node demote "+step.lost+" && ctl node rm "+step.lost)
		join(step.next, "--availability drain", "manager", step.admin)
		s.Until(step.admin, "ctl node ls | grep -cE 'Leader|Reachable'", "3\n")
	}

	s.Must("n1", "ctl service update -q --force supply_job && ctl secret ls --format '{{.Name}} {{.Version}}'", "value 2")
	s.Until("n1", "ctl exec watch.1 sh -c 'ctl login --timeout 5s && ctl node ls'", "n3")
	if got := s.Must("n1", "ctl service ps -q watch"); got != task {
		t.Errorf("the service has the tasks %q, want still %q", got, task)
	}
}
