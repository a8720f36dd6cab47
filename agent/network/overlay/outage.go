package overlay

import "time"

// An Outage describes a silent node: one that does not answer over the data path.
type Outage struct {
	// Since is the time of its last answer, or of the first request.
	Since time.Time
	// Lost is true if open connections to its tasks are reset. Until then, only new ones avoid them.
	Lost bool
}
