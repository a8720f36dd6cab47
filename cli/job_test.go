package cli_test

import (
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestAFailedJobFailsEachCommandThatWaitsForIt checks commands that change nothing, or no setting of the containers.
// A pipeline repeats them after a failure.
func TestAFailedJobFailsEachCommandThatWaitsForIt(t *testing.T) {
	t.Parallel()
	st := newStackTest(t)
	st.write("shop.yml", `services: {migrate: {image: alpine, deploy: {mode: replicated-job}}}`)
	if r := st.run("deploy", "--detach", "shop"); r.Code != 0 {
		t.Fatal(r.Err)
	}
	st.swarm.Edit(func(s *clitest.Swarm) {
		s.Services[0].Service.Job = &modelv1.JobStatus{Runs: []*modelv1.JobRun{{Number: 1, State: modelv1.JobRunState_JOB_RUN_STATE_FAILED, Message: "1 of 1 tasks failed"}}}
	})
	for name, run := range map[string]func() clitest.Result{
		"stack deploy":         func() clitest.Result { return st.run("deploy", "shop") },
		"stack deploy --quiet": func() clitest.Result { return st.run("deploy", "--quiet", "shop") },
		"service scale":        func() clitest.Result { return clitest.Run(t, st.swarm, "service", "scale", "shop_migrate=1") },
		"service update":       func() clitest.Result { return clitest.Run(t, st.swarm, "service", "update", "shop_migrate") },
		"service update --label": func() clitest.Result {
			return clitest.Run(t, st.swarm, "service", "update", "--label-add", "a=b", "shop_migrate")
		},
	} {
		r := run()
		if r.Code != 1 || !strings.Contains(r.Err, "run 1 of the job did not complete: 1 of 1 tasks failed") ||
			!strings.Contains(r.Err, `hint: "ctl service update --force shop_migrate" starts another run`) {
			t.Errorf("%s after a failed run: exit code %d: %s; want 1, the reason and the command for another run", name, r.Code, r.Err)
		}
	}
}
