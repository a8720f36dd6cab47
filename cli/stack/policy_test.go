package stack

import (
	"fmt"
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestADeploymentKeepsThePreparationAndAGrowingDelay(t *testing.T) {
	t.Parallel()
	old := stored(t, wanted())
	spec := old.GetService().GetSpec()
	spec.Update.NoPrepare, spec.Rollback.NoPrepare, spec.Restart.MaxDelay = true, true, int64(time.Minute)
	for delay, want := range map[time.Duration]string{
		5 * time.Second: "[]",
		time.Hour:       "[~ deploy.restart_policy.delay: 5s -> 1h0m0s ~ deploy.restart_policy.max_delay: 1m0s -> 1h0m0s]",
	} {
		s := wanted()
		s.Spec.Restart = &modelv1.RestartPolicy{Delay: int64(delay)}
		if u, err := (&deployment{}).newUpdate(old, s); err != nil || fmt.Sprint(u.differences) != want {
			t.Errorf("delay %v: got %v, %v; want %s", delay, u.differences, err, want)
		}
	}
}
