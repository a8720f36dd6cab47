package logs

import (
	"errors"
	"os"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// hangTime is the time after which an operation on the disk counts as hung. It is also about the longest time that a
	// container waits for the disk.
	hangTime = 5 * time.Second
	// maxOperations limits the operations that run at the same time, because each one that hangs keeps a thread and its text.
	// Further operations wait while the disk completes others, and are refused when all of them hang.
	maxOperations = 8
	// hangSteps is the number of parts in which a lane waits. The operation has several more to finish after a pause of the
	// whole process, as in a suspended virtual machine.
	hangSteps = 5
)

var (
	// errHung means that an operation has not started, because earlier ones hang.
	errHung = errors.New("the disk of the logs does not answer")
	// errLate means that an operation has not ended in time. It continues, and can still succeed.
	errLate = errors.New("the disk of the logs has not answered in time")
)

func isHang(err error) bool { return errors.Is(err, errHung) || errors.Is(err, errLate) }

// A disk runs operations on files so that no caller waits for long. Nothing can interrupt a system call on a frozen file system
// or a lost device, so each operation has a goroutine that its caller can leave behind. These are the only goroutines of the
// log writer that RunWriter does not wait for.
type disk struct {
	hang  time.Duration
	slots chan struct{} // has a value for each operation that runs

	mu   sync.Mutex // guards late
	late int        // operations that have been left behind and still run
}

func newDisk(hang time.Duration) *disk {
	return &disk{hang: hang, slots: make(chan struct{}, maxOperations)}
}

// lateOperations returns the number of operations that were left behind and still run.
func (d *disk) lateOperations() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.late
}

// acquire waits for a slot. It returns false if all slots have operations that hang.
func (d *disk) acquire() bool {
	select {
	case d.slots <- struct{}{}: // the usual case needs no timer
		return true
	default:
	}
	for d.lateOperations() < maxOperations {
		select {
		case d.slots <- struct{}{}:
			return true
		case <-time.After(d.hang / hangSteps):
		}
	}
	return false
}

// An operation is one call of a function on the disk.
type operation struct {
	done chan struct{}
	err  error // valid when done is closed
	late bool  // guarded by the mutex of the disk
}

func (op *operation) hasEnded() bool {
	select {
	case <-op.done:
		return true
	default:
		return false
	}
}

// finish ends an operation and frees its slot.
func (d *disk) finish(op *operation, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if op.late {
		d.late--
	}
	op.err = err
	close(op.done)
	<-d.slots
}

// leaveBehind marks an operation as late. It returns false if the operation has just ended.
func (d *disk) leaveBehind(op *operation) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if op.late = !op.hasEnded(); op.late {
		d.late++
	}
	return op.late
}

// A lane runs operations on a disk one after the other, so they can share variables. One goroutine at a time may use it.
type lane struct {
	disk *disk
	last *operation // the last one that has started; nil before the first
}

// isBusy reports whether an operation that was left behind still runs.
func (l *lane) isBusy() bool { return l.last != nil && !l.last.hasEnded() }

// run returns the result of work, or errHung or errLate. After errLate, work keeps everything that it uses while the lane is busy.
func (l *lane) run(work func() error) error {
	if l.isBusy() || !l.disk.acquire() {
		return errHung
	}
	op := &operation{done: make(chan struct{})}
	l.last = op
	go func() { l.disk.finish(op, offMainThread(work)) }()
	for range hangSteps {
		select {
		case <-op.done:
			return op.err
		case <-time.After(l.disk.hang / hangSteps):
		}
	}
	if l.disk.leaveBehind(op) {
		return errLate
	}
	return op.err
}

// mainThread is the id of the first thread of this process.
var mainThread = os.Getpid()

// offMainThread calls work on another thread than the first one of the process. A killed process whose first thread hangs
// still seems to run, so the daemon would not start the log writer of a new version.
func offMainThread(work func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if unix.Gettid() != mainThread {
		return work()
	}
	result := make(chan error)
	go func() { result <- work() }() // the lock keeps it from this thread
	return <-result
}
