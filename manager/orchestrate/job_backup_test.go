package orchestrate

import (
	"fmt"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestARunWithoutTasksCompletesUnlessItWouldCountAsABackup(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		tasks   uint64
		backsUp bool
		want    string
	}{{0, false, "1 completed 0"}, {0, true, "1 failed 0"}, {1, true, "1 completed 1"}} {
		j := newJob(c.tasks, 0, func(*modelv1.Service) {})
		j.BacksUp = c.backsUp
		j.settle(t)
		j.end(taskstate.Complete, anyTask)
		j.settle(t)
		j.want(t, fmt.Sprintf("%+v", c), c.want, 0)
	}
}
