package overlay

import "time"

// An Outage describes a silent node: one that does not answer over the data path.
type Outage struct {
	// Since is the time of its last answer, or of the first request.
	Since time.Time
	// Lost is true if open connections to its tasks are reset. Until then, only new ones avoid them.
	Lost bool
	// Stale is true if only a stored state says that the node has tasks: since this process has started, neither the node nor a manager has answered.
	Stale bool
}
