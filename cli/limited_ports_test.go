package cli_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/phrase"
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
	check(t, s.run("deploy", "shop"), 1, "Updating service shop_db\n", failure)
	check(t, clitest.Run(t, s.swarm, "service", "update", "--force", "shop_db"), 1, "shop_db\n", failure)
	check(t, clitest.Run(t, s.swarm, "service", "update", "--force", "--detach", "shop_db"), 0, "shop_db\n", "dev03 is not ready")
}
