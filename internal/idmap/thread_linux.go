package idmap

import (
	"errors"
	"fmt"
	"runtime"

	"golang.org/x/sys/unix"
)

// noSetuidFixup is the secure bit with which a thread keeps its capabilities when its user changes.
//
// Source: linux/securebits.h, SECBIT_NO_SETUID_FIXUP.
const noSetuidFixup = 1 << 2

// A ThreadUser contains the ids of one thread of a process of root. The zero value is root.
type ThreadUser struct {
	// Effective is the user who owns the namespaces that the thread creates.
	Effective uint32
	// Files is the user and group that own the files that it creates.
	Files uint32
}

// Run runs f on a thread with these ids and with the capabilities of this process. Goroutines that f starts have the usual
// ids. For the zero value, Run only calls f.
func (u ThreadUser) Run(f func() error) error {
	if u == (ThreadUser{}) {
		return f()
	}
	result := make(chan error)
	go func() {
		runtime.LockOSThread()
		group := unix.Getegid()
		bits, err := unix.PrctlRetInt(unix.PR_GET_SECUREBITS, 0, 0, 0, 0)
		if err == nil {
			err = setThread(bits|noSetuidFixup, u, int(u.Files))
		}
		if err != nil {
			err = fmt.Errorf("change the user of a thread: %w", err)
		} else {
			err = f()
		}
		if setThread(bits|noSetuidFixup, ThreadUser{}, group) == nil && setSecureBits(bits) == nil {
			runtime.UnlockOSThread()
		} // otherwise the thread ends with this goroutine
		result <- err
	}()
	return <-result
}

func setSecureBits(bits int) error {
	return unix.Prctl(unix.PR_SET_SECUREBITS, uintptr(bits), 0, 0, 0)
}

// setThread changes only the calling thread. unix.Setresuid would change all threads.
func setThread(bits int, u ThreadUser, fileGroup int) error {
	if err := setSecureBits(bits); err != nil {
		return err
	}
	const unchanged = ^uintptr(0)
	if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, unchanged, uintptr(u.Effective), unchanged); errno != 0 {
		return errno
	}
	return errors.Join(unix.Setfsuid(int(u.Files)), unix.Setfsgid(fileGroup))
}
