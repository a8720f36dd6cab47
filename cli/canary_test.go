package cli_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

func TestAnUpdateWithCanariesReturnsBeforeItsPromotion(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("service create --name ping --replicas 3 alpine")
		run := func(line string) clitest.Result { return s.RunLine("service " + line + " ping") }
		check(t, run("update --canary 0 --force"), iostreams.ExitUsage, "", "at least 1")
		check(t, run("update --canary 1 --force"), 0, "ping\n", "The canaries wait for: ctl service promote ping")
		check(t, run("promote --to 2"), 0, "ping\n", "The canaries wait for")
		check(t, run("ps"), 0, "ping.1", "its canaries wait for: ctl service promote ping")
		wantInOrder(s.T, run("inspect").Out, `"Canaries": 2`, `"WaitsSince"`)
		wantInOrder(s.T, run("inspect --pretty").Out, "Canaries:", "2", "Passed:")
		check(t, run("promote"), 0, "ping\n", "converged")
	})
}

func TestARepeatedPromotionJoinsOnlyItsOwnUpdate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first, flags string
		code         int
	}{
		"to all":         {"promote", "", 0},
		"to some":        {"promote --to 2", "--to 2", 0},
		"another update": {"update --env-add V=3", "", 1},
		"a rollback":     {"rollback", "", 1},
	} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Ctl("service create --name ping --replicas 3 alpine")
			s.Ctl("service update --canary 1 --env-add V=2 ping")
			s.Ctl("service " + c.first + " --detach ping")
			s.ForgetCalls()
			r := s.RunLine("service promote --detach " + c.flags + " ping")
			if r.Code != c.code || r.Code == 0 && slices.Contains(s.Calls(), "PromoteService") {
				t.Errorf("%s: got %v after %q, want the exit code %d and no second promotion", name, r, s.Calls(), c.code)
			}
		})
	}
}

const canaryFile = `x-quick: &quick {update_config: {monitor: 1ms}}
services:
  api: {image: "api:1", deploy: *quick, x-skep: {canary: 1}}
  web: {image: "web:1", deploy: *quick, depends_on: {api: {condition: service_healthy}}}
  www: {image: "www:1", deploy: *quick, depends_on: [web]}
  log: {image: "log:1", deploy: *quick, depends_on: [api]}
`

func TestACanaryMeetsNoHealthyDependencyBeforeItsPromotion(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", canaryFile)
		wantInOrder(s.T, s.run("deploy", "shop").Err, "4 out of 4 services")
		s.write("shop.yml", strings.ReplaceAll(canaryFile, `:1"`, `:2"`))
		wantInOrder(s.T, s.run("diff", "shop").Out, "~ update: all tasks -> 1 until the promotion")
		check(t, s.run("deploy", "shop"), 0, "Updating service shop_api\nUpdating service shop_log\n", "service shop_web is not deployed, because it depends on shop_api")
		check(t, s.run("deploy", "shop"), 0, "", "service shop_www is not deployed, because it depends on shop_api")
		check(t, s.RunLine("service promote shop_api"), 0, "shop_api\n", "converged")
		check(t, s.run("deploy", "shop"), 0, "Updating service shop_web\nUpdating service shop_www\n", "4 out of 4 services")
	})
}

func TestNoServiceIsPrunedWhileAnOldVersionWaitsForAPromotion(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", canaryFile+"  cache: {image: cache, deploy: *quick}\n")
		wantInOrder(s.T, s.run("deploy", "shop").Err, "5 out of 5 services")
		s.write("shop.yml", strings.ReplaceAll(canaryFile, "api:1", "api:2"))
		const stays = "service shop_cache is not removed, because shop_api has a canary"
		check(t, s.run("deploy", "--prune", "shop"), 0, "Updating service shop_api\n", stays)
		check(t, s.run("deploy", "--prune", "shop"), 0, "", stays)
		check(t, s.RunLine("service promote shop_api"), 0, "shop_api\n", "converged")
		check(t, s.run("deploy", "--prune", "shop"), 0, "Removing service shop_cache\n", "4 out of 4 services")
	})
}

func TestAnExtensionInTheWrongPlaceIsNotIgnored(t *testing.T) {
	t.Parallel()
	for path, text := range map[string]string{
		"web.deploy.x-skep":               "deploy: {x-skep: {exclusive: true}}",
		"web.deploy.update_config.x-skep": "deploy: {update_config: {x-skep: {canary: 1}}}",
		"web.healthcheck.x-skep":          "healthcheck: {x-skep: {health-tcp: 80}}",
	} {
		inShop(t, func(s shop) {
			s.write("shop.yml", "services: {web: {image: web, "+text+"}}")
			check(t, s.run("deploy", "--detach", "shop"), 1, "", path)
		})
	}
}

func TestAServiceKeepsTheExtensionKeysOfTheOneThatItExtends(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", "services: {a: {image: db, x-skep: {exclusive: true}}, b: {extends: a, x-skep: {canary: 1}}}")
		wantInOrder(s.T, s.run("diff", "shop").Out, "service shop_b", "x-skep.exclusive")
	})
}
