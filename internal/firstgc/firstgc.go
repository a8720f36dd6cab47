// Package firstgc delays the first garbage collection of the process, so that a short command ends without one.
//
// The initialisation of all libraries allocates about 8 MB, and Go's first goal for the heap is 4 MB. A collection would take a
// third of the time of a command. Importing the package is enough. A process that stays calls [End].
//
// Go initialises some packages before this one, and can begin to collect when they have allocated about 2.3 MB. So they build
// large values on first use, such as a regular expression with a long counted repetition. GODEBUG=inittrace=1 lists them.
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
