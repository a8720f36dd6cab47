package daemon

import (
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const mib = 1 << 20

func TestGCPercentForLiveBytes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		live uint64
		want int
	}{
		{0, 100}, {15 * mib, 100}, {16 * mib, 300}, {64 * mib, 300}, {96 * mib, 200}, {192 * mib, 100}, {512 * mib, 100}, {1024 * mib, 50}, {2048 * mib, 25},
	} {
		if got := percentOf(c.live); got != c.want {
			t.Errorf("with %d live MiB: %d %%, want %d %%", c.live/mib, got, c.want)
		}
	}
}

func TestGCPercentFollowsCollectionRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var set []int
		freed := -1
		h := newGCHeadroom(func(percent int) { set = append(set, percent) }, func() { set = append(set, freed) })
		runs := func(rest time.Duration, live ...uint64) {
			for _, mibs := range live {
				time.Sleep(rest)
				h.collected(mibs * mib)
			}
			synctest.Wait()
		}
		want := func(what string, percents ...int) {
			t.Helper()
			h.mu.Lock()
			defer h.mu.Unlock()
			if !slices.Equal(set, percents) {
				t.Errorf("%s: set to %v, want %v", what, set, percents)
			}
			set = nil
		}
		runs(time.Minute, 70, 70)
		want("rare collections") // and no memory is returned if the percentage was not raised
		runs(time.Second, 8, 70, 72, 96, 100, 170, 192, 800, 1024, 1100, 96)
		want("frequent collections", 266, 200, 112, 100, 64, 200)
		runs(3*time.Second, 96, 96, 96)
		want("occasional collections")
		runs(4*time.Second, 96)
		want("rare collections for ten seconds", 100, freed)
		runs(0, 96, 96)
		time.Sleep(time.Minute)
		synctest.Wait()
		want("two collections that return memory")
		runs(time.Second, 70, 70)
		want("two frequent collections")
		runs(time.Second, 70, 70)
		want("frequent collections again", 274)
		runs(time.Second, 2048)
		want("a very large heap", 25)
		time.Sleep(time.Minute)
		synctest.Wait()
		want("no collections")
	})
}

func TestEachCollectionIsRecorded(t *testing.T) {
	set := make(chan int, 1)
	h := newGCHeadroom(func(percent int) {
		select {
		case set <- percent:
		default: // the test is over; finalizers must not block
		}
	}, func() {})
	h.watchNext()
	lives := make([]byte, 64*mib)
	for percent := 0; percent == 0; { // at least two collections; the second may end before the first is noticed
		runtime.GC()
		select {
		case percent = <-set:
			if percent < 2*defaultPercent {
				t.Errorf("with 64 live MiB the percentage is %d, want at least 200", percent)
			}
		default:
			runtime.Gosched()
		}
	}
	runtime.KeepAlive(lives)
}
