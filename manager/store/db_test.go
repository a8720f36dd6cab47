package store_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func service(x id.ID, name string) *modelv1.Service {
	return &modelv1.Service{Id: x.Bytes(), Spec: &modelv1.ServiceSpec{Name: name}}
}

// count increments a number in the name of a service.
func count(x id.ID) func(*store.Tx) error {
	return func(tx *store.Tx) error {
		svc := proto.CloneOf(tx.Service(x))
		svc.LastRevision++
		return tx.PutService(svc)
	}
}

func create(t testing.TB, db *store.DB, x id.ID, name string) {
	t.Helper()
	_, err := db.Update(t.Context(), nil, func(tx *store.Tx) error { return tx.PutService(service(x, name)) })
	if err != nil {
		t.Fatal(err)
	}
}

func TestOnlyTheTransactionSeesItsUncommittedWrites(t *testing.T) {
	t.Parallel()
	s, db, _ := storetest.New()
	x := id.New()
	_, err := db.Update(t.Context(), nil, func(tx *store.Tx) error {
		if err := errors.Join(tx.PutService(service(x, "web")), tx.Claim(store.ClaimServiceName, "web", x)); err != nil {
			return err
		}
		if tx.ServiceByName("web") == nil || s.Snapshot().ServiceByName("web") != nil {
			t.Error("the write is missing in the transaction, or visible outside it")
		}
		svc := proto.CloneOf(tx.Service(x))
		svc.Removing = true
		return tx.PutService(svc)
	})
	if err != nil {
		t.Fatal(err)
	}
	v := s.Snapshot().ServiceByName("web")
	if !v.GetRemoving() || v.GetMeta().GetVersion() != 1 {
		t.Errorf("service = %v, want both writes in version 1", v)
	}
}

func TestAnErrorOfTheFunctionEndsTheUpdate(t *testing.T) {
	t.Parallel()
	s, db, log := storetest.New()
	log.Before = func([]byte) error { t.Error("the update was proposed, want no proposal"); return nil }
	mine := errors.New("mine")
	if _, err := db.Update(t.Context(), nil, func(tx *store.Tx) error {
		return errors.Join(tx.PutService(service(id.New(), "x")), mine)
	}); !errors.Is(err, mine) {
		t.Errorf("Update = %v, want mine", err)
	}
	if _, err := db.Update(t.Context(), nil, func(*store.Tx) error { return nil }); err != nil || s.Snapshot().Index() != 0 {
		t.Errorf("update without writes: got error %v, or a new index", err)
	}
}

func TestATransactionReportsConflictsAtOnce(t *testing.T) {
	t.Parallel()
	_, db, _ := storetest.New()
	a, b := id.New(), id.New()
	create(t, db, a, "web")
	if _, err := db.Update(t.Context(), nil, func(tx *store.Tx) error {
		return errors.Join(tx.Claim("k", "x", a), tx.Claim(store.InUse(store.KindService), store.InUseKey(a, b), b))
	}); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name string
		fn   func(tx *store.Tx) error
	}{
		{"a claim", func(tx *store.Tx) error { return tx.Claim("k", "x", b) }},
		{"a release", func(tx *store.Tx) error { return tx.Release("k", "x", b) }},
		{"a new object with an existing id", func(tx *store.Tx) error { return tx.PutService(service(a, "again")) }},
		{"a change based on another version", func(tx *store.Tx) error {
			return tx.PutService(&modelv1.Service{Id: a.Bytes(), Meta: &modelv1.Meta{Version: 99}})
		}},
		{"the deletion of an object in use", func(tx *store.Tx) error { return tx.Delete(store.KindService, a.Bytes()) }},
	} {
		var c *store.Conflict
		if _, err := db.Update(t.Context(), nil, tt.fn); !errors.As(err, &c) {
			t.Errorf("%s: %v, want a *Conflict", tt.name, err)
		}
	}
}

func TestARetryGetsTheFirstResult(t *testing.T) {
	t.Parallel()
	s, db, _ := storetest.New()
	x := id.New()
	req := &logv1.Request{Caller: "user:a", Id: []byte("1"), Hash: []byte("h"), Objects: [][]byte{x.Bytes()}}
	runs := 0
	run := func(req *logv1.Request) error {
		_, err := db.Update(t.Context(), req, func(tx *store.Tx) error {
			runs++
			return tx.PutService(service(id.New(), "s"))
		})
		return err
	}
	if err := run(req); err != nil {
		t.Fatal(err)
	}
	var d *store.Duplicate
	if err := run(req); !errors.As(err, &d) || !slices.Equal(d.Objects, []id.ID{x}) || d.Index != 1 || runs != 1 {
		t.Errorf("retry: got error %v (%+v) after %d runs, want the first result", err, d, runs)
	}
	other := proto.CloneOf(req)
	other.Hash = []byte("other")
	if err := run(other); !errdefs.IsInvalidArgument(err) {
		t.Errorf("another request with the same id: got error %v, want InvalidArgument", err)
	}
	if got := s.Snapshot().Index(); got != 1 {
		t.Errorf("index = %d, want 1", got)
	}
}

func TestARetryDuringTheFirstAttemptGetsItsResult(t *testing.T) {
	t.Parallel()
	_, db, log := storetest.New()
	req := &logv1.Request{Caller: "c", Id: []byte("1"), Hash: []byte("h")}
	fn := func(tx *store.Tx) error { return tx.PutService(service(id.New(), "s")) }
	log.Before = func([]byte) error { // the first attempt, which seemed lost, commits now
		log.Before = nil
		_, err := db.Update(t.Context(), req, fn)
		return err
	}
	var d *store.Duplicate
	if _, err := db.Update(t.Context(), req, fn); !errors.As(err, &d) {
		t.Errorf("Update = %v, want a duplicate", err)
	}
}

func TestTheWaitBetweenTriesEndsWithTheContext(t *testing.T) {
	t.Parallel()
	s, db, log := storetest.New()
	x := id.New()
	create(t, db, x, "web")
	ctx, cancel := context.WithCancel(t.Context())
	log.Before = func([]byte) error {
		cancel()
		return log.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: proto.CloneOf(s.Snapshot().Service(x))}})
	}
	if _, err := db.Update(ctx, nil, count(x)); !errors.Is(err, context.Canceled) {
		t.Errorf("Update = %v, want Canceled", err)
	}
}

func TestUnitsAreSplitIntoProposalsAndDroppedByIndex(t *testing.T) {
	t.Parallel()
	s, db, log := storetest.New()
	web, node := id.New(), id.New()
	create(t, db, web, "web")
	if err := log.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: node.Bytes()}}}); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	proposals := 0
	log.Before = func(tx []byte) error {
		mu.Lock()
		defer mu.Unlock()
		proposals++
		if len(tx) > 1<<20 {
			t.Errorf("a proposal has %d bytes, want at most 1 MiB", len(tx))
		}
		return nil
	}
	var units []store.PlannedUnit
	var want []int
	for i := range 12_000 {
		task := &modelv1.Task{Id: id.New().Bytes(), Service: web.Bytes(), Node: node.Bytes(), Slot: uint64(i + 1), Desired: taskstate.Running}
		u := &logv1.Unit{Operations: []*logv1.Operation{{Op: &logv1.Operation_CreateTask{CreateTask: task}}}}
		if i%1000 == 7 {
			u.Expects = []*logv1.Expect{{Kind: store.KindService, Key: web.Bytes(), Version: 999}}
			want = append(want, i)
		}
		units = append(units, store.PlannedUnit{Unit: u})
	}
	dropped, _, err := db.Units(t.Context(), units)
	if err != nil || !slices.Equal(dropped, want) {
		t.Errorf("Units = %v, %v; want %v dropped", dropped, err, want)
	}
	if proposals != 3 {
		t.Errorf("%d proposals, want 3 of at most 5000 operations", proposals)
	}
	if got := s.Snapshot().CountByNode(node); got != 12_000-len(want) {
		t.Errorf("%d tasks on the node, want %d", got, 12_000-len(want))
	}
	if dropped, _, err := db.Units(t.Context(), units[:1]); err != nil || !slices.Equal(dropped, []int{0}) {
		t.Errorf("one conflicting unit: dropped %v, error %v; want unit 0 dropped", dropped, err)
	}
	if dropped, _, err := db.Units(t.Context(), nil); err != nil || len(dropped) != 0 {
		t.Errorf("no units: dropped %v, error %v; want none", dropped, err)
	}
	moves := []store.PlannedUnit{{Unit: &logv1.Unit{}}}
	want = nil
	for n := range 3 {
		p := &logv1.ServicePlan{Service: web.Bytes(), Version: s.Snapshot().Version(store.KindService, web.Bytes())}
		for i := range 2000 {
			p.Slots = append(p.Slots, &logv1.SlotPlan{Create: &logv1.TaskCreate{Task: id.New().Bytes(), Revision: 1, Slot: uint64(i + 1)}})
		}
		if n != 1 { // a task that does not exist
			p.Slots[7].Updates = []*logv1.TaskUpdate{{Task: id.New().Bytes(), Version: 1, Delete: true}}
			want = append(want, n+1)
		}
		moves = append(moves, store.PlannedUnit{Moves: p})
	}
	had := s.Snapshot().CountTasks()
	if dropped, _, err := db.Units(t.Context(), moves); err != nil || !slices.Equal(dropped, want) {
		t.Errorf("plans: dropped %v, error %v; want one unit of each of %v", dropped, err, want)
	}
	if got := s.Snapshot().CountTasks() - had; got != 5998 {
		t.Errorf("%d tasks created, want 5998: all except the dropped ones", got)
	}
	broken := errors.New("no quorum")
	log.Before = func([]byte) error { return broken }
	if _, failed, err := db.Units(t.Context(), units); !errors.Is(err, broken) || len(failed) == 0 {
		t.Errorf("Units = %v, want the proposer's error", err)
	}
}

// TestUnitsWaitsForAllProposals, so that the next plan sees what the others changed.
func TestAFewLargeUnitsAreSplitIntoProposals(t *testing.T) {
	t.Parallel()
	_, db, log := storetest.New()
	var proposals atomic.Int64
	log.Before = func([]byte) error { proposals.Add(1); return nil }
	var units []store.PlannedUnit
	for range 5 {
		n := &modelv1.Node{Id: id.New().Bytes(), Spec: &modelv1.NodeSpec{Labels: map[string]string{"a": strings.Repeat("x", 400<<10)}}}
		units = append(units, store.PlannedUnit{Unit: &logv1.Unit{Operations: []*logv1.Operation{{Op: &logv1.Operation_PutNode{PutNode: n}}}}})
	}
	if dropped, _, err := db.Units(t.Context(), units); err != nil || len(dropped) > 0 || proposals.Load() != 3 {
		t.Errorf("got %d proposals, the dropped units %v and error %v; want 3 of at most 1 MiB", proposals.Load(), dropped, err)
	}
}

func TestUnitsWaitsForAllProposals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db, log := storetest.New()
		broken := errors.New("no quorum")
		var proposals atomic.Int64
		log.Before = func([]byte) error {
			if proposals.Add(1) == 1 {
				return broken
			}
			time.Sleep(time.Second)
			return nil
		}
		units := make([]store.PlannedUnit, 3*5000)
		for i := range units {
			x := id.New()
			units[i].Unit = &logv1.Unit{Operations: []*logv1.Operation{{Op: &logv1.Operation_PutService{PutService: service(x, "")}}}}
		}
		_, failed, err := db.Units(t.Context(), units)
		if !errors.Is(err, broken) || len(failed) != 5000 {
			t.Errorf("%d units failed, %v; want those of one proposal", len(failed), err)
		}
		if got := s.Snapshot().Counts().Services; got != 10_000 {
			t.Errorf("%d services exist when Units returns, want those of two proposals", got)
		}
	})
}

func BenchmarkUpdate(b *testing.B) {
	_, db, _ := storetest.New()
	var ids []id.ID
	for i := range 1000 {
		x := id.New()
		create(b, db, x, fmt.Sprintf("s%d", i))
		ids = append(ids, x)
	}
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		if _, err := db.Update(b.Context(), nil, count(ids[i%len(ids)])); err != nil {
			b.Fatal(err)
		}
		i++
	}
}

func BenchmarkUpdateParallel(b *testing.B) {
	_, db, _ := storetest.New()
	b.RunParallel(func(pb *testing.PB) {
		x := id.New()
		create(b, db, x, x.String())
		for pb.Next() {
			if _, err := db.Update(b.Context(), nil, count(x)); err != nil {
				b.Error(err)
			}
		}
	})
}
