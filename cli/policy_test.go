package cli_test

import (
	"testing"

	"github.com/skep-project/skep/cli/clitest"
)

func TestFlagsSetThePreparationAndAGrowingDelay(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("service create -d --name db --update-prepare=false --rollback-prepare=false --restart-max-delay=1m alpine")
		shows(s, "service inspect --pretty db", "Rollback prepare:")
		s.Ctl("service update -d --rollback-prepare db")
		const format = "{{.Spec.UpdateConfig.NoPrepare}} {{.Spec.RollbackConfig.NoPrepare}} {{.Spec.TaskTemplate.RestartPolicy.MaxDelay}}"
		shows(s, "service inspect --format '"+format+"' db", "true false 1m0s")
		s.Want("service create -d --mode global-job --update-prepare=false alpine", 2, "the tasks of a job are not updated")
	})
}
