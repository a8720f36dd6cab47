package containerd

import (
	"google.golang.org/grpc/connectivity"

	"github.com/skep-project/skep/internal/meter"
)

// Stats holds the statistics of a Runtime.
type Stats struct {
	// Up is false while containerd does not answer, as of the last use of the connection.
	// The agent uses the connection at least twice a minute.
	Up bool
	// Pulls is the duration of successful pulls, including unpacking. PullsFailed is the
	// number of failed ones.
	Pulls       meter.Histogram
	PullsFailed uint64
}

// Stats returns the current statistics without a call to containerd.
func (r *Runtime) Stats() Stats {
	state := r.conn.GetState()
	pulls, failed := r.PullStats()
	return Stats{
		Up:    state == connectivity.Ready || state == connectivity.Idle,
		Pulls: pulls, PullsFailed: failed,
	}
}
