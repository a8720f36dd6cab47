package reconcile

import (
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Heartbeats is the part of package dispatch that the loop needs.
type Heartbeats interface {
	// HeardSince reports whether the node has sent a heartbeat at or after the given local time. If not, it asks the node for one.
	HeardSince(node id.ID, since time.Time) bool
	// Heard returns a channel that gets a value after a heartbeat for which HeardSince has asked.
	Heard() <-chan struct{}
}

// heartbeatRetry is the longest time between two plans of a service that waits for a heartbeat. A new leader can plan before it
// is able to ask the nodes.
const heartbeatRetry = time.Second

// heard returns the result for orchestrate.Situation.Heard. The decision to stop a task is as old as the first of the consecutive
// plans that have asked for its stop.
func (sp *servicePlanner) heard(node, stopOf id.ID, o *outcome) bool {
	since, known := o.decidedStops[stopOf]
	if !known {
		if since, known = sp.decidedStops[sp.id][stopOf]; !known {
			since = time.Now()
		}
		if o.decidedStops == nil {
			o.decidedStops = make(map[id.ID]time.Time)
		}
		o.decidedStops[stopOf] = since
	}
	if sp.Heartbeats.HeardSince(node, since) {
		return true
	}
	o.wakeAt(sp.now.Add(heartbeatRetry))
	return false
}

// markDecidedStops marks the services that may wait for a heartbeat.
func (w *watcher) markDecidedStops() {
	for service := range w.decidedStops {
		w.mark(service)
	}
}

// mayOverlap returns the result for orchestrate.Situation.MayOverlap.
func (sp *servicePlanner) mayOverlap(task id.ID) bool {
	return !needsOwnPlace(sp.template(sp.snap.Task(task).Revision)) && !needsOwnPlace(sp.template(sp.service.GetTarget()))
}

// needsOwnPlace reports whether two tasks of a slot could compete for a port of the host or for data. A task without networks
// uses the ports of its host.
func needsOwnPlace(t *modelv1.TaskTemplate) bool {
	hasData := func(m *modelv1.Mount) bool {
		writesHost := m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND && !m.GetReadOnly()
		return volumespec.IsNamedVolume(m) || volumespec.IsCluster(m) || writesHost
	}
	return len(t.GetNetworks()) == 0 || len(t.GetHostPorts()) > 0 || slices.ContainsFunc(t.GetContainer().GetMounts(), hasData)
}
