package exec

import (
	"context"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/id"
)

// GuardFiles is the directory in a container of an exclusive service that shows [Guards.Files].
const GuardFiles = "/run/skep"

// Guards end the containers of exclusive services when the lease of this node ends, also while neither the agent nor
// the runtime works. Its methods are safe for concurrent use.
//
// A runtime starts the guard before the container, which joins the PID namespace of the guard and ends with it. The agent
// reports the end of a task only after [Guards.End] has returned.
type Guards interface {
	// Namespace returns the path of the PID namespace that the container of a task joins. There is one from Start
	// to End.
	Namespace(task id.ID) string
	// Files returns the path of a directory for the container of a task, which must not change it: with the fencing token
	// of the task, the process id of its program and the end of its lease. There is one from Start to End.
	Files(task id.ID) string
	// Start starts the guard of a task, unless it runs. It waits until the node has a lease. createdIndex is that of
	// the task. Start returns [taskstate.ErrRejected] if the managers have given up the task. Before Start has returned, another
	// container of the slot may run.
	Start(ctx context.Context, task id.ID, createdIndex uint64) error
	// Runs reports whether the guard of a task runs. No process can start in its namespace after its end.
	Runs(ctx context.Context, task id.ID) bool
	// SetProcess sets the first process of the container and the signal that it gets when the lease ends. A
	// runtime calls it before the program of the container starts.
	SetProcess(task id.ID, pid uint32, stop syscall.Signal) error
	// End kills the guard of a task with all processes that are left in the container, and returns when none is
	// left. It returns the time at which the lease of the container ends or has ended; zero if the task has no guard.
	End(ctx context.Context, task id.ID) (leaseEnd time.Time, err error)
}

// A Lease is the time for which the containers of exclusive services may run on this node. The times count as Uptime
// does.
type Lease struct {
	// Stop is the time at which they get their stop signal, and Kill the time at which they are killed.
	Stop, Kill time.Duration
	// Ended is the index of the last log entry at which every former lease had ended. Tasks that were created at
	// this index or before must not run any more.
	Ended uint64
}

// Uptime returns the time since the boot of the host. Other than the clock of package time, it continues while the host is
// suspended.
func Uptime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // never fails for this clock
	return time.Duration(now.Nano())
}
