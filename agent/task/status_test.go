package task

import (
	"errors"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/taskstate"
)

func TestTheStatusOfARejectionShowsAnUnreachableRegistry(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]bool{exec.ErrRegistryUnreachable: true, errors.New("no such image"): false} {
		got := statusOf(attemptTransition(taskstate.Reject(cause), 0, taskstate.Ready, taskstate.Failed), time.Now())
		if got.GetState() != taskstate.Rejected || got.GetRegistryUnreachable() != want {
			t.Errorf("got %v, want a rejection with an unreachable registry: %v", got, want)
		}
	}
}
