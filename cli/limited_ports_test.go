package cli_test

import (
	"strings"
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/phrase"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAnUpdateWhoseLimitDoesNotWorkFailsUnlessItIsDetached(t *testing.T) {
	t.Parallel()
	const file = "services: {db: {image: 'db:1', deploy: {update_config: {monitor: 1ms}}}}"
	s := newStackTest(t)
	s.write("shop.yml", file)
	wantInOrder(t, s.run("deploy", "shop").Err, "1 out of 1 services")
	s.swarm.UpdateWarnings = []string{"service shop_db: " + phrase.LimitDoesNotWork.With("dev03 is not ready")}
	const failure = "service shop_db is updated, but the new limit does not work yet: dev03 is not ready"
	s.write("shop.yml", strings.Replace(file, "db:1", "db:2", 1))
	check(t, s.run("deploy", "shop"), 4, "Updating service shop_db\n", failure)
	check(t, clitest.Run(t, s.swarm, "service", "update", "--force", "shop_db"), 4, "shop_db\n", failure)
	check(t, clitest.Run(t, s.swarm, "service", "update", "--force", "--detach", "shop_db"), 0, "shop_db\n", "dev03 is not ready")
}

func TestACommandExitsWith4WhileANodeHasNotClosedAPort(t *testing.T) {
	t.Parallel()
	s := newStackTest(t)
	s.write("shop.yml", "services: {db: {image: 'db:1', deploy: {update_config: {monitor: 1ms}}}}")
	wantInOrder(t, s.run("deploy", "shop").Err, "1 out of 1 services")
	s.swarm.Services[0].UnconfirmedNodes = []*controlv1.UnconfirmedNode{{Name: "dev03", Down: true}, {Name: "dev02", Down: true}}
	const open = "service shop_db is updated, but a removed or limited port can still be open on dev02, dev03"
	check(t, s.run("deploy", "shop"), 4, "", "nothing has changed", open, "ctl explain shop_db")
	check(t, clitest.Run(t, s.swarm, "service", "update", "shop_db"), 4, "shop_db\n", open)
	check(t, clitest.Run(t, s.swarm, "service", "update", "--detach", "shop_db"), 0, "shop_db\n")

	s.swarm.LostTasksStay, s.swarm.Tasks[0].UnknownSince = true, clitest.Ago(time.Minute)
	const removed = "service shop_db is removed, but its port can still be open on dev02, dev03"
	check(t, clitest.Run(t, s.swarm, "service", "rm", "shop_db"), 4, "", removed)
	if r := clitest.Run(t, s.swarm, "stack", "rm", "shop"); r.Code != 4 || !strings.Contains(r.Err, removed) {
		t.Errorf("stack rm: exit %d, stderr %q; want 4 and %q", r.Code, r.Err, removed)
	}
	s.swarm.Services[0].Service.Id, s.swarm.Tasks = clitest.ID("former"), nil // the fake derives the id from the name
	create := func(name string) clitest.Result {
		return clitest.Run(t, s.swarm, "service", "create", "-q", "--update-monitor", "1ms", "--no-resolve-image", "--name", name, "--publish", "published=80,target=80,from=192.0.2.1", "db:1")
	}
	if r := create("shop_d"); r.Code != 0 {
		t.Errorf("a service with another name: exit %d, stderr %q; want 0", r.Code, r.Err)
	}
	if r := create("shop_db"); r.Code != 4 || !strings.Contains(r.Err, removed) {
		t.Errorf("a service with the same name and a limit: exit %d, stderr %q; want 4 and %q", r.Code, r.Err, removed)
	}
}
