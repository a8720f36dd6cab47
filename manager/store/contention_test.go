package store_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

func TestConcurrentUpdatesAreAllApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db, _ := storetest.New()
		x := id.New()
		create(t, db, x, "counter")
		const writers, each = 8, 25
		var wg sync.WaitGroup
		for range writers {
			wg.Go(func() {
				for range each {
					for { // a writer that was aborted retries
						_, err := db.Update(t.Context(), nil, count(x))
						if err == nil {
							break
						}
						if !errdefs.IsAborted(err) {
							t.Error(err)
							return
						}
					}
				}
			})
		}
		wg.Wait()
		if got := s.Snapshot().Service(x).GetLastRevision(); got != writers*each {
			t.Errorf("counted %d, want %d", got, writers*each)
		}
	})
}

// TestContendedUpdatesAreNotAborted checks that concurrent writers of one object conflict,
// but never ten times in a row.
func TestContendedUpdatesAreNotAborted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db, log := storetest.New()
		x := id.New()
		create(t, db, x, "counter")
		log.Before = func([]byte) error { time.Sleep(time.Millisecond); return nil }
		const writers, each = 64, 20
		var wg sync.WaitGroup
		for range writers {
			wg.Go(func() {
				for range each {
					if _, err := db.Update(t.Context(), nil, count(x)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		if got := s.Snapshot().Service(x).GetLastRevision(); got != writers*each {
			t.Errorf("counted %d, want %d", got, writers*each)
		}
	})
}

// TestUpdatesOfOtherObjectsDoNotQueue checks that a write of another object is as fast
// as without load, while 64 writers queue for one object.
func TestUpdatesOfOtherObjectsDoNotQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db, log := storetest.New()
		hot, quiet := id.New(), id.New()
		create(t, db, hot, "hot")
		create(t, db, quiet, "quiet")
		log.Before = func([]byte) error { time.Sleep(time.Millisecond); return nil }
		const writers, each = 64, 5
		var wg sync.WaitGroup
		for range writers {
			wg.Go(func() {
				for range each {
					if _, err := db.Update(t.Context(), nil, count(hot)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		contended := 0
		for range 100 {
			began := time.Now()
			if _, err := db.Update(t.Context(), nil, count(quiet)); err != nil {
				t.Error(err)
			}
			if took := time.Since(began); took != time.Millisecond {
				t.Fatalf("a write of an uncontended object took %v, want 1ms", took)
			}
			contended += db.ConflictQueues()
		}
		wg.Wait()
		if got := s.Snapshot().Service(hot).GetLastRevision(); got != writers*each || contended == 0 || db.ConflictQueues() != 0 {
			t.Errorf("counted %d of %d; %d queues were seen, want some; %d are left, want 0", got, writers*each, contended, db.ConflictQueues())
		}
	})
}

// TestAnUpdateOfSeveralContendedObjectsCompletes checks that an update of several
// contended objects completes, in whatever order it writes them.
func TestAnUpdateOfSeveralContendedObjectsCompletes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db, log := storetest.New()
		ids := []id.ID{id.New(), id.New(), id.New()}
		for i, x := range ids {
			create(t, db, x, fmt.Sprint("s", i))
		}
		log.Before = func([]byte) error { time.Sleep(time.Millisecond); return nil }
		const writers, each = 24, 10
		var wg sync.WaitGroup
		for w := range writers {
			wg.Go(func() {
				for i := range each {
					a, b := ids[(w+i)%3], ids[(w+2*i+1)%3]
					_, err := db.Update(t.Context(), nil, func(tx *store.Tx) error { return errors.Join(count(a)(tx), count(b)(tx)) })
					if err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		total := uint64(0)
		for _, x := range ids {
			total += s.Snapshot().Service(x).GetLastRevision()
		}
		if total != 2*writers*each || db.ConflictQueues() != 0 {
			t.Errorf("counted %d of %d; %d queues are left, want 0", total, 2*writers*each, db.ConflictQueues())
		}
	})
}

// TestNewUpdatesDoNotStarveOneThatConflicted checks that an update completes after a conflict,
// while another writer changes the same object without a pause.
func TestNewUpdatesDoNotStarveOneThatConflicted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, db, log := storetest.New()
		x := id.New()
		create(t, db, x, "hot")
		log.Before = func([]byte) error { time.Sleep(time.Millisecond); return nil }
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			for ctx.Err() == nil {
				if _, err := db.Update(t.Context(), nil, count(x)); err != nil {
					t.Error(err)
				}
			}
		})
		time.Sleep(500 * time.Microsecond) // the other writer's proposal is under way
		for range 20 {
			if _, err := db.Update(t.Context(), nil, count(x)); err != nil {
				t.Error(err)
			}
		}
		stop()
		wg.Wait()
	})
}

// TestAConflictDoesNotWaitForOtherObjects checks that an update retries at once after a
// conflict, while 64 writers queue for another object.
func TestAConflictDoesNotWaitForOtherObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db, log := storetest.New()
		hot, quiet := id.New(), id.New()
		create(t, db, hot, "hot")
		create(t, db, quiet, "quiet")
		log.Before = func([]byte) error { time.Sleep(time.Millisecond); return nil }
		var wg sync.WaitGroup
		for range 64 {
			wg.Go(func() {
				if _, err := db.Update(t.Context(), nil, count(hot)); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(5 * time.Millisecond)
		began, rival := time.Now(), false
		if _, err := db.Update(t.Context(), nil, func(tx *store.Tx) error {
			if !rival {
				rival = true
				if err := log.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: proto.CloneOf(s.Snapshot().Service(quiet))}}); err != nil {
					return err
				}
			}
			return count(quiet)(tx)
		}); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > 5*time.Millisecond || db.ConflictQueues() == 0 {
			t.Errorf("the update took %v with %d queues, want at most 5ms while others queue", took, db.ConflictQueues())
		}
		wg.Wait()
	})
}

func TestACanceledUpdateDoesNotBlockTheQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db, log := storetest.New()
		x := id.New()
		create(t, db, x, "hot")
		log.Before = func([]byte) error { time.Sleep(10 * time.Millisecond); return nil }
		var wg sync.WaitGroup
		var done, gaveUp atomic.Uint64
		for i := range 40 {
			wg.Go(func() {
				ctx, stop := context.WithTimeout(t.Context(), time.Hour)
				if i%2 == 0 {
					ctx, stop = context.WithTimeout(t.Context(), 35*time.Millisecond)
				}
				defer stop()
				switch _, err := db.Update(ctx, nil, count(x)); {
				case err == nil:
					done.Add(1)
				case errors.Is(err, context.DeadlineExceeded):
					gaveUp.Add(1)
				default:
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if got := s.Snapshot().Service(x).GetLastRevision(); got != done.Load() || done.Load() < 20 || gaveUp.Load() == 0 || db.ConflictQueues() != 0 {
			t.Errorf("counter = %d after %d successful updates; %d timed out, want some; %d queues are left, want 0", got, done.Load(), gaveUp.Load(), db.ConflictQueues())
		}
	})
}

func TestAConflictIsRetriedTenTimes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db, log := storetest.New()
		x := id.New()
		create(t, db, x, "web")
		rivals, tries := 3, 0
		log.Before = func([]byte) error {
			if tries++; tries <= rivals {
				svc := proto.CloneOf(s.Snapshot().Service(x))
				return log.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
			}
			return nil
		}
		index, err := db.Update(t.Context(), nil, count(x))
		if err != nil || tries != rivals+1 || s.Snapshot().Index() < index {
			t.Errorf("Update = %d, %v after %d tries, want success at the fourth", index, err, tries)
		}
		rivals, tries = 1000, 0
		_, err = db.Update(t.Context(), nil, count(x))
		if !errdefs.IsAborted(err) || tries != 10 || !strings.Contains(err.Error(), "service "+x.String()) {
			t.Errorf("Update = %v after %d tries, want Aborted after 10 that names the service", err, tries)
		}
	})
}
