package reconcile

import (
	"sync"

	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/reap"
	"github.com/skep-project/skep/manager/store"
)

// taskBuffers have the memory for the lists of all tasks of a service. An update plans its service several times for each step, and
// new lists would be a third of that work.
type taskBuffers struct {
	stored  []*store.Task
	planned []orchestrate.Task
	reaped  []reap.Task
}

// spareBuffers contains the taskBuffers that no planner uses.
var spareBuffers = sync.Pool{New: func() any { return new(taskBuffers) }}

// borrowBuffers gives sp the buffers of an earlier planner. After the call of giveBack, sp must not be used.
func (sp *servicePlanner) borrowBuffers() (giveBack func()) {
	spare := spareBuffers.Get().(*taskBuffers)
	sp.buffers = *spare
	return func() {
		clear(sp.buffers.stored) // deleted tasks can be collected
		clear(sp.buffers.planned)
		*spare = sp.buffers
		spareBuffers.Put(spare)
	}
}
