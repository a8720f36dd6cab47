// Package firstgc delays the first garbage collection of the process, so that a short command ends without one.
//
// The initialisation of all libraries allocates about 7 MB, and Go collects from 4 MB. That would take a third of the time of
// a command. Importing the package is enough: it needs few others, so Go initialises it before those libraries. A process
// that stays calls [End].
//
// The package does nothing if GOGC is set. After the first collection, Go's default applies again.
package firstgc

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"
)

// startPercent lets the heap grow to 16 MB before the first collection.
const startPercent = 400

// restore sets the percentage from before init, only the first time.
var restore = func() {}

func init() {
	if os.Getenv("GOGC") != "" {
		return
	}
	percent := debug.SetGCPercent(startPercent)
	restore = sync.OnceFunc(func() { debug.SetGCPercent(percent) })
	runtime.AddCleanup(new([32]byte), func(struct{}) { restore() }, struct{}{}) // large enough that the allocator does not combine it with others
}

// End ends the delay, and returns the garbage of the start to the system. An idle process would otherwise keep it.
func End() {
	restore()
	debug.FreeOSMemory()
}
