package progress

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// finalFailure returns the error of the first slot whose last task failed and is not
// replaced, or nil.
func (r Report) finalFailure() error {
	for _, s := range r.Slots {
		if s.final && !s.done {
			reason := formatter.Cut(strings.Join(strings.Fields(cmp.Or(s.Error, taskstate.Name(s.State))), " "), maxErrorWidth)
			return fmt.Errorf("task %s has ended and the restart policy does not restart it: %s", s.Name, reason)
		}
	}
	return r.registryFailure()
}

// registryFailure returns the error of the first slot that has further attempts only because its registry is unreachable, or nil.
func (r Report) registryFailure() error {
	for _, s := range r.Slots {
		if s.awaitsRegistry {
			return fmt.Errorf("task %s starts when its registry answers: %s", s.Name, formatter.Cut(s.Error, maxErrorWidth))
		}
	}
	return nil
}

// awaitsRegistry reports whether t would have used the last restart attempt, if an unreachable registry counted. A script that
// limits the attempts relies on the end of its command.
func awaitsRegistry(t *modelv1.Task, policy *modelv1.RestartPolicy) bool {
	var earlier uint64
	for _, f := range t.GetMemory().GetFailures() {
		earlier += uint64(f.GetCount())
	}
	return t.GetStatus().GetRegistryUnreachable() && policy.GetMaxAttempts() > 0 && earlier >= policy.GetMaxAttempts()
}
