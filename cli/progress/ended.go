package progress

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/taskstate"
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
	return nil
}
