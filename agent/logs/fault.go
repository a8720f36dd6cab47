package logs

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// faultFile is the name of the file in the directory of the pipes with which the writer tells the daemon that it cannot write
// logs. The file contains the name of the cause, and exists only during the fault. Older writers do not create it.
const faultFile = "disk-fault"

const (
	noFault     = modelv1.LogDiskFault_CAUSE_UNSPECIFIED
	hungDisk    = modelv1.LogDiskFault_CAUSE_HUNG
	fullDisk    = modelv1.LogDiskFault_CAUSE_FULL
	failingDisk = modelv1.LogDiskFault_CAUSE_FAILING
)

// Fault returns why the writer of the pipes in runDir drops lines, or CAUSE_UNSPECIFIED. It does not touch the disk of the logs.
func Fault(runDir string) modelv1.LogDiskFault_Cause {
	name, _ := os.ReadFile(filepath.Join(runDir, faultFile)) // a missing file has no name
	return modelv1.LogDiskFault_Cause(modelv1.LogDiskFault_Cause_value[string(name)])
}

// storeFault sets the result of Fault.
func storeFault(runDir string, cause modelv1.LogDiskFault_Cause) error {
	if cause == noFault {
		return ignoreMissing(os.Remove(filepath.Join(runDir, faultFile)))
	}
	return writeFile(runDir, faultFile, []byte(cause.String()))
}

// failures has the last write that the disk has refused.
type failures struct {
	mu    sync.Mutex // guards the fields below
	cause modelv1.LogDiskFault_Cause
	at    time.Time
}

// record records the result of a write. A hang is no failure, because the disk knows how long that lasts.
func (f *failures) record(err error) {
	if err == nil || isHang(err) || errors.Is(err, errRemoved) {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cause, f.at = failingDisk, time.Now()
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		f.cause = fullDisk
	}
}

// within returns the cause of the last failure, or noFault if that is older than age.
func (f *failures) within(age time.Duration) modelv1.LogDiskFault_Cause {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.at) > age {
		return noFault
	}
	return f.cause
}
