package daemon

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

// By default, Go's garbage collector runs when the heap has doubled, which costs a busy
// manager a fifth of its CPU time. While the collector runs often, the daemon raises the
// GC percentage, so that garbage may reach three times the live bytes, but at most
// targetGarbageBytes. The default applies while fewer than minLiveBytes are live, for example on a
// worker, and between targetGarbageBytes and maxGarbageBytes. Above maxGarbageBytes, garbage is limited to
// maxGarbageBytes. A fixed GOGC or a memory limit would be simpler, but decision 30 measured an
// eighth less CPU time for each created service, and idle managers keep their small heap.
const (
	minLiveBytes       = 16 << 20
	targetGarbageBytes = 192 << 20
	maxGarbageBytes    = 512 << 20
	defaultPercent     = 100
	maxPercent         = 300
	// busyInterval is the longest interval between two collections of a busy collector. enough
	// is how many short intervals in a row raise the percentage. It is more than two,
	// because returning memory takes two collections.
	busyInterval    = 2 * time.Second
	busyCollections = 3
	// idleTime is how long the collector must run rarely before the default returns and free
	// memory goes back to the system.
	idleTime = 10 * time.Second
	// minChange is the smallest change of the percentage, except back to the default.
	// Each change stops the program briefly.
	minChange = 20
)

// percentOf returns the GC percentage for a number of live bytes.
func percentOf(live uint64) int {
	if live < minLiveBytes {
		return defaultPercent
	}
	room := min(max(live, targetGarbageBytes), maxGarbageBytes)
	return int(min(room*100/live, maxPercent))
}

// gcHeadroom raises the GC percentage while the collector runs often.
type gcHeadroom struct {
	set  func(percent int)
	free func() // returns free memory to the system

	mu             sync.Mutex // guards the fields below
	percent        int
	last           time.Time   // time of the last collection
	shortIntervals int         // number of short intervals in a row
	live           uint64      // live bytes after the last collection
	resetTimer     *time.Timer // restores the default
}

// tuneGC adjusts the GC percentage with percentOf for as long as the program runs. It
// does nothing if GOGC is set. The limit of GOMEMLIMIT applies in both cases.
func tuneGC(getenv func(string) string) {
	if getenv("GOGC") != "" {
		return
	}
	newGCHeadroom(func(percent int) { debug.SetGCPercent(percent) }, debug.FreeOSMemory).watchNext()
}

func newGCHeadroom(set func(percent int), free func()) *gcHeadroom {
	h := &gcHeadroom{set: set, free: free, percent: defaultPercent}
	h.resetTimer = time.AfterFunc(idleTime, h.resetPercent)
	return h
}

// watchNext calls ran after the next collection. It uses the finalizer of an unreachable
// value.
func (h *gcHeadroom) watchNext() {
	garbage := new([16]byte) // large enough that the allocator does not combine it with others
	runtime.SetFinalizer(garbage, func(*[16]byte) {
		h.collected(live())
		h.watchNext()
	})
}

// collected records a collection that left live bytes.
func (h *gcHeadroom) collected(live uint64) {
	h.mu.Lock()
	now := time.Now()
	if h.shortIntervals++; now.Sub(h.last) > busyInterval {
		h.shortIntervals = 0
	}
	h.last, h.live = now, live
	busy := h.shortIntervals >= busyCollections
	h.mu.Unlock()
	if !busy {
		return
	}
	h.setPercent(percentOf(live))
	h.resetTimer.Reset(idleTime)
}

// setPercent sets the GC percentage and reports whether it changed.
func (h *gcHeadroom) setPercent(percent int) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	turn := percent - h.percent
	if turn == 0 || percent != defaultPercent && turn > -minChange && turn < minChange {
		return false
	}
	h.percent = percent
	h.set(percent)
	return true
}

func (h *gcHeadroom) resetPercent() {
	h.mu.Lock()
	percent := min(percentOf(h.live), defaultPercent)
	h.mu.Unlock()
	if h.setPercent(percent) {
		h.free()
	}
}

// live returns the number of bytes that the last collection left.
func live() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
