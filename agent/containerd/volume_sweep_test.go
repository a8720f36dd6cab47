package containerd

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/snapshot"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
)

func TestTheDiskOfASnapshotIsCheckedWhileTheSnapshotHasAClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		claims, claimed, task := snapshot.Claims(t.TempDir()), make(chan struct{}, 1), id.New()
		claim := func() {
			if _, err := claims.Create(task, 0, t.TempDir()); err != nil {
				t.Fatal(err)
			}
		}
		var checks atomic.Int64
		expect := func(when string, want int64) {
			t.Helper()
			time.Sleep(3 * snapshotDiskInterval)
			synctest.Wait()
			if got := checks.Swap(0); got != want {
				t.Errorf("%s: got %d checks, want %d", when, got, want)
			}
		}
		claim()
		go watchClaims(t.Context(), claims, claimed, func(string, id.ID) { checks.Add(1) })
		expect("with the claim of a former daemon", 3)
		if err := claims.Release(task); err != nil {
			t.Fatal(err)
		}
		expect("after the release", 0)
		claim()
		wait.Notify(claimed)
		expect("with a new claim", 3)
	})
}
