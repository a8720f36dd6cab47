package store

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTurnsAreInQueueOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var c conflictQueues
		first := &queueTicket{queues: &c}
		if err := first.join(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		var order []int
		var wg sync.WaitGroup
		for i := range 5 {
			wg.Go(func() {
				q := &queueTicket{queues: &c}
				if err := q.join(t.Context(), "a"); err != nil {
					t.Error(err)
				}
				order = append(order, i) // this goroutine has the turn, so no other writes order
				q.releaseFrom(0)
			})
			synctest.Wait()
		}
		first.releaseFrom(0)
		wg.Wait()
		if !slices.Equal(order, []int{0, 1, 2, 3, 4}) || len(c.byObjectKey) != 0 {
			t.Errorf("order of turns = %v, want the order of queueing; %d queues left, want 0", order, len(c.byObjectKey))
		}
	})
}

func TestACanceledUpdateLeavesAllQueues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var q conflictQueues
		holder, late := &queueTicket{queues: &q}, &queueTicket{queues: &q}
		if err := holder.join(t.Context(), "b"); err != nil {
			t.Fatal(err)
		}
		gone := errors.New("the caller canceled")
		ctx, stop := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { stop(gone) })
		if err := late.join(ctx, "b", "a"); !errors.Is(err, gone) {
			t.Errorf("join = %v, want the context's cause", err)
		}
		if !slices.Equal(late.held, []string{"a"}) || len(q.byObjectKey) != 2 {
			t.Errorf("has its turn at %q of %d queues, want only a of 2", late.held, len(q.byObjectKey))
		}
		late.releaseFrom(0)
		holder.releaseFrom(0)
		if len(q.byObjectKey) != 0 {
			t.Errorf("%d queues left, want 0", len(q.byObjectKey))
		}
	})
}

func TestAnObjectWithAHeldTurnIsNotContended(t *testing.T) {
	t.Parallel()
	var c conflictQueues
	q, other := &queueTicket{queues: &c}, &queueTicket{queues: &c}
	u := &logv1.Unit{Expects: []*logv1.Expect{{Kind: KindService, Key: web.Bytes()}, {Kind: KindNode, Key: node1.Bytes()}}}
	claim := &modelv1.Claim{Kind: ClaimServiceName, Key: "web", Owner: web.Bytes()}
	u.Operations = []*logv1.Operation{{Op: &logv1.Operation_Claim{Claim: claim}}, {Op: &logv1.Operation_Release{Release: claim}}, opService(web, "web")}
	service, name := objectKey(KindService, web.Bytes()), objectKey(KindClaim, ClaimKey(ClaimServiceName, "web"))
	if got := q.contendedObjects(u); got != nil {
		t.Errorf("contended objects without queues = %q, want none", got)
	}
	if err := other.join(t.Context(), service, name, objectKey(KindService, id.ID{1}.Bytes())); err != nil {
		t.Fatal(err)
	}
	got := q.contendedObjects(u)
	slices.Sort(got)
	if got = slices.Compact(got); !slices.Equal(got, []string{service, name}) {
		t.Errorf("contended objects = %q, want the service and its name", got)
	}
	if got := other.contendedObjects(u); got != nil {
		t.Errorf("contended objects of the update that has the turn = %q, want none", got)
	}
}

// TestTurnsNeverOverlapOrDeadlock checks that updates that queue for random objects in
// random order all get their turns, never two at once, and leave no queue behind.
func TestTurnsNeverOverlapOrDeadlock(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		plans := rapid.SliceOfN(rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c", "d"}), 1, 6), 2, 8).Draw(r, "plans")
		synctest.Test(t, func(t *testing.T) { // synctest reports a deadlock
			var c conflictQueues
			var mu sync.Mutex // guards has
			has := map[string]*queueTicket{}
			var wg sync.WaitGroup
			for _, plan := range plans {
				wg.Go(func() {
					q := &queueTicket{queues: &c}
					for _, s := range plan {
						mu.Lock()
						for _, h := range q.held { // join may give back any of its turns
							delete(has, h)
						}
						mu.Unlock()
						if err := q.join(t.Context(), s); err != nil {
							t.Error(err)
						}
						mu.Lock()
						for _, h := range q.held {
							if o := has[h]; o != nil && o != q {
								t.Errorf("two updates have their turn at %s", h)
							}
							has[h] = q
						}
						mu.Unlock()
						time.Sleep(time.Millisecond)
					}
					mu.Lock()
					for _, h := range q.held {
						delete(has, h)
					}
					mu.Unlock()
					q.releaseFrom(0)
				})
			}
			wg.Wait()
			if len(c.byObjectKey) != 0 {
				t.Errorf("%d queues left, want 0", len(c.byObjectKey))
			}
		})
	})
}
