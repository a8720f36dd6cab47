package freezer

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestPausesWaitForOperationsAndNeverFollowEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Gate
		var all sync.WaitGroup
		began := time.Now()
		for _, c := range []struct {
			what            string
			call            func(context.Context, ...string) (func(), error)
			keys            []string
			at, lasts, want time.Duration // seconds; want is the end of the wait
		}{
			{"a stop", g.Enter, []string{"db"}, 0, 2, 0},
			{"a pause during the stop", g.Close, []string{"db", "web"}, 1, 5, 2},
			{"a second pause", g.Close, []string{"db"}, 3, 1, 12},
			{"an exec during the pause", g.Enter, []string{"db"}, 4, 1, 7},
			{"a pause of another task", g.Close, []string{"cache"}, 4, 1, 4},
		} {
			all.Go(func() {
				time.Sleep(c.at * time.Second)
				end, _ := c.call(t.Context(), c.keys...)
				if got := time.Since(began); got != c.want*time.Second {
					t.Errorf("%s began after %v, want %v", c.what, got, c.want*time.Second)
				}
				time.Sleep(c.lasts * time.Second)
				end()
			})
		}
		all.Wait()
		time.Sleep(time.Minute)
		if got := g.Pauses("db"); got.Total != 6*time.Second || got.Last.Sub(began) != 13*time.Second {
			t.Errorf("pauses: %+v, want 6s that end after 13s", got)
		}
		if g.Forget("db", "web", "cache"); len(g.keys) > 0 {
			t.Errorf("the gate keeps %v, want nothing", g.keys)
		}
	})
}
