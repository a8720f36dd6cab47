package network

import (
	"errors"
	"syscall"
	"time"
)

// lastingFailure is how long all updates must have failed before the node reports that. Run has then tried four times.
const lastingFailure = 5 * time.Second

// A failureReport decides when failed updates become a fault of the node.
type failureReport struct {
	since  time.Time // of the first failure in a row; zero: the last update has succeeded
	reason string    // as last reported
}

// add takes the result of an update, and reports whether reason has changed. A taken UDP port is left to the report on the peers.
func (f *failureReport) add(err error, now time.Time) (changed bool) {
	last := f.reason
	switch {
	case err == nil || errors.Is(err, syscall.EADDRINUSE):
		*f = failureReport{}
	case f.since.IsZero():
		f.since = now
	case now.Sub(f.since) >= lastingFailure:
		f.reason = err.Error()
	}
	return f.reason != last
}

// recordResult passes the result of an update on to the checks and to the managers.
func (m *Manager) recordResult(err error, now time.Time) {
	m.failed = err
	m.portInUse.Store(errors.Is(err, syscall.EADDRINUSE))
	if m.failure.add(err, now) && m.cfg.OnFailure != nil {
		m.cfg.OnFailure(m.failure.reason)
	}
}
