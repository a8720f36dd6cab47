package cli_test

import (
	"testing"
)

// TestAFailedJobFailsEachCommandThatWaitsForIt checks commands that change nothing, or no setting of the containers.
// A pipeline repeats them after a failure.
func TestAFailedJobFailsEachCommandThatWaitsForIt(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", `services: {migrate: {image: alpine, command: [crash], deploy: {mode: replicated-job, restart_policy: {condition: none}}}}`)
		failure := []string{"run 1 of the job did not complete: task shop_migrate.1: task: non-zero exit (1)", `hint: "ctl service update --force shop_migrate" starts another run`}
		check(t, s.run("deploy", "shop"), 1, "Creating service", failure[0], "the next deployment runs the job again")
		for _, line := range []string{"service scale shop_migrate=1", "service update shop_migrate", "service update --label-add a=b shop_migrate"} {
			s.Want(line, 1, failure...)
		}
		check(t, s.run("diff", "shop"), 0, "+ run: now, because run 1 has not completed")
		check(t, s.run("deploy", "shop"), 1, "Updating service shop_migrate", "run 2 of the job did not complete")
	})
}
