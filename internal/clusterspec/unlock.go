package clusterspec

import "time"

const (
	// UnlockKeyWrite limits one write of the unlock key by a job.
	UnlockKeyWrite = time.Minute
	// UnlockKeyReservation is the time for which other jobs wait after a job has announced a write. It outlasts the write, also under
	// a next leader whose clock is a minute ahead.
	UnlockKeyReservation = UnlockKeyWrite + time.Minute
)
