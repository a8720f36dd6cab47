package cli_test

import (
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
)

func TestFlagsSetThePreparationAndAGrowingDelay(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	flags := []string{"--update-prepare=false", "--rollback-prepare=false", "--restart-max-delay=1m"}
	check(t, clitest.Run(t, s, "service", "create", "-d", "--no-resolve-image", "--name", "db", flags[0], flags[1], flags[2], "alpine"), 0, "")
	check(t, clitest.Run(t, s, "service", "inspect", "--pretty", "db"), 0, "Rollback prepare:")
	check(t, clitest.Run(t, s, "service", "update", "-d", "--rollback-prepare", "db"), 0, "")
	const format = "{{.Spec.UpdateConfig.NoPrepare}} {{.Spec.RollbackConfig.NoPrepare}} {{.Spec.TaskTemplate.RestartPolicy.MaxDelay}}"
	check(t, clitest.Run(t, s, "service", "inspect", "--format", format, "db"), 0, "true false 1m0s")
	check(t, clitest.Run(t, s, "service", "create", "-d", "--mode", "global-job", flags[0], "alpine"), 2, "", "the tasks of a job are not updated")
}
