package explain

import (
	"fmt"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/volumes"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// olderData completes the reason of a task that waits because its volume v has older data.
func (e *explainer) olderData(v *modelv1.Volume, r *reason) {
	node := id.Of(v.GetNode())
	r.command = volumes.AcceptCommand(e.snap, node)
	r.evidence = append([]string{
		fmt.Sprintf("the disk of %s has returned to an earlier state, such as a snapshot; volume %s lacks what was written since", e.nodeName(node), v.GetName()),
		"the command continues with the older data; if you bring the newer disk back instead, the task starts automatically",
	}, e.restoreHint(v.GetName())...)
}
