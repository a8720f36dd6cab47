package progress_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAFaultOfTheMountsFailsOnlyTheCommandThatMadeThem(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		from, version uint64
		fails         bool
	}{{1, 5, true}, {5, 5, true}, {6, 5, false}, {0, 5, false}, {1, 0, false}} {
		s := service(1, 1, 1, 0)
		s.MountFault = &controlv1.MountFault{Message: "both paths", Version: tt.version}
		r := report(progress.Goal{MountsFrom: tt.from}, completeMessage(s, task(1, 1, taskstate.Running, taskstate.Running, "")))
		if got := r.Fault; strings.Contains(fmt.Sprint(got), "both paths") != tt.fails {
			t.Errorf("%+v: fault %v", tt, got)
		}
	}
}
