package progress

import (
	"strings"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An ImageError reports that the registry does not have the image of a service, and neither have the nodes.
type ImageError struct{ reason string }

func (e *ImageError) Error() string { return e.reason }

// rememberEnded notes the tasks that had ended before the wait. The reason for their end may be gone.
func (v *View) rememberEnded() {
	if v.earlier != nil {
		return
	}
	v.earlier = map[string]bool{}
	for id, t := range v.tasks {
		v.earlier[id] = taskstate.Terminal(t.GetTask().GetStatus().GetState())
	}
}

// missingImage returns an error if a task of every slot was rejected during the wait because its image does not exist.
// An image that some nodes have starts there. counts selects the tasks.
func (v *View) missingImage(slots uint64, counts func(*modelv1.Task) bool) error {
	rejected, reason := map[string]bool{}, ""
	for id, t := range v.tasks {
		status := t.GetTask().GetStatus()
		if counts(t.GetTask()) && !v.earlier[id] && status.GetState() == taskstate.Rejected && phrase.IsMissingImage(status.GetError()) {
			rejected[slotKey(t)], reason = true, strings.Join(strings.Fields(status.GetError()), " ")
		}
	}
	if len(rejected) == 0 || uint64(len(rejected)) < slots {
		return nil
	}
	return &ImageError{reason}
}
