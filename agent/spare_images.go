package agent

import (
	"github.com/skep-project/skep/agent/spare"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// newSpareKeeper returns the keeper of the node's spare images, or nil if the runtime does not have images.
func (a *Agent) newSpareKeeper() *spare.Keeper {
	runtime, ok := a.cfg.Runtime.(spare.Runtime)
	if !ok {
		return nil
	}
	return spare.New(runtime, func() { wait.Notify(a.changed) }, a.cfg.Log)
}

func (a *Agent) onSpareImages(list *dispatchv1.SpareImages) {
	if a.spares != nil {
		a.spares.Set(list)
	}
}
