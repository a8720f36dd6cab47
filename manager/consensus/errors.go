package consensus

import (
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/skep-project/skep/manager/consensus/disk"
)

// The errors of calls.
var (
	// ErrNoQuorum is returned for a read that no leader confirmed in time.
	ErrNoQuorum = fmt.Errorf("no quorum of managers confirms a leader: %w", errdefs.ErrUnavailable)
	// ErrUnknown is returned for a proposal that may or may not have been applied. The
	// caller looks up the request's result after a ReadIndex.
	ErrUnknown = fmt.Errorf("the outcome of the proposal is not known yet: %w", errdefs.ErrUnknown)
	// ErrRefused is returned for a proposal that will never be applied. A retry is safe.
	ErrRefused = fmt.Errorf("not written to the log, so it is safe to retry: %w", errdefs.ErrUnavailable)
	// ErrLogFailed is returned while the log cannot be written.
	ErrLogFailed = fmt.Errorf("this manager cannot write its log: %w", errdefs.ErrUnavailable)
	// ErrDiskFull is returned for proposals while free disk space is too low.
	ErrDiskFull = fmt.Errorf("too little disk space for the log: %w", errdefs.ErrResourceExhausted)
	// ErrTooLarge is returned for a transaction that does not fit in an entry.
	ErrTooLarge = fmt.Errorf("transaction is larger than an entry: %w", errdefs.ErrInvalidArgument)
	// ErrSpliced stops the runner: an entry does not follow the previous one (see "Entry
	// sequence" in ordering-rules.md).
	ErrSpliced = fmt.Errorf("a log entry does not follow the previous one; this manager must rejoin: %w", errdefs.ErrDataLoss)
	// ErrRolledBack stops the runner or prevents its start: the log is older than what
	// this member has acknowledged.
	ErrRolledBack = disk.ErrRolledBack
	// ErrChangePending is returned for a membership change while another one is pending.
	ErrChangePending = fmt.Errorf("another membership change is in progress: %w", errdefs.ErrUnavailable)
	// ErrWouldLoseQuorum is returned for a membership change after which the reachable
	// voters would not be a quorum.
	ErrWouldLoseQuorum = fmt.Errorf("the change would lose the quorum: %w", errdefs.ErrFailedPrecondition)
)

// logFailure is ErrLogFailed with its cause.
type logFailure struct{ cause error }

// Error describes the failure and what the operator and this manager do about it.
func (f *logFailure) Error() string {
	return fmt.Sprintf("this manager cannot write its log: %v; free space or repair the disk, the manager retries every %v", f.cause, reopenInterval)
}

// Unwrap returns ErrLogFailed and the cause.
func (f *logFailure) Unwrap() []error { return []error{ErrLogFailed, f.cause} }

// ErrNotLeader is returned for a proposal on a member that does not lead. Use errors.As,
// not errors.Is: callers read the leader from it.
type ErrNotLeader struct {
	// Leader is the raft id of the leader, 0 if unknown.
	Leader uint64
}

// Error names the leader, if it is known.
func (e ErrNotLeader) Error() string {
	if e.Leader == 0 {
		return "this manager is not the leader and knows no leader"
	}
	return fmt.Sprintf("this manager is not the leader; member %016x is", e.Leader)
}

// Unwrap returns errdefs.ErrUnavailable.
func (e ErrNotLeader) Unwrap() error { return errdefs.ErrUnavailable }
