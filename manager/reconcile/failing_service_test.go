package reconcile

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/manager/reap"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// rejectingLog is a log that refuses proposals with moves of only one given service. Each
// other entry takes 30 ms, even if its caller has stopped waiting.
type rejectingLog struct {
	*testCluster
	service  int
	rejected atomic.Int64
	entries  chan func()
}

func (r *rejectingLog) Propose(ctx context.Context, tx []byte) (uint64, error) {
	parsed := &logv1.Transaction{}
	if err := proto.Unmarshal(tx, parsed); err != nil {
		return 0, err
	}
	others := slices.ContainsFunc(parsed.GetPlans(), func(plan *logv1.ServicePlan) bool {
		return !bytes.Equal(plan.GetService(), serviceID(r.service).Bytes())
	})
	if len(parsed.GetPlans()) > 0 && !others {
		r.rejected.Add(1)
		return 0, errRefused
	}
	type result struct {
		index uint64
		err   error
	}
	done := make(chan result, 1)
	r.entries <- func() {
		time.Sleep(30 * time.Millisecond)
		index, err := r.testCluster.Propose(context.WithoutCancel(ctx), tx)
		done <- result{index, err}
	}
	select {
	case res := <-done:
		return res.index, res.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// TestFailingServiceDoesNotBlockOthers checks that the plans of other services apply
// exactly once and that their removal ends.
func TestFailingServiceDoesNotBlockOthers(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		r := &rejectingLog{testCluster: tc, service: 1, entries: make(chan func(), 1000)}
		over := make(chan struct{})
		go func() {
			defer close(over)
			for f := range r.entries {
				f()
			}
		}()
		tc.db = store.NewDB(tc.store, r)
		for n := range 3 {
			tc.node(n, nil)
		}
		f := newFakeAgents(tc, 3, nil)
		tc.create(1, 11_000, nil) // more than fits into one proposal
		for n := range 10 {
			tc.create(2+n, 10, nil)
		}
		stop := tc.start()
		for range 100 {
			time.Sleep(20 * time.Millisecond)
			for n := range 10 {
				if got := len(tc.tasks(2+n, (*store.Task).HoldsReplica)); got > 10 {
					t.Fatalf("service %d has %d tasks that should run, want at most 10", 2+n, got)
				}
			}
		}
		for n := range 10 {
			if got := len(tc.tasks(2+n, (*store.Task).HoldsReplica)); got != 10 {
				t.Errorf("service %d has %d tasks that should run, want 10", 2+n, got)
			}
		}
		tc.edit(2, nil, func(s *modelv1.Service) { s.Removing = true })
		for range 60 {
			time.Sleep(time.Second)
			f.settle(synctest.Wait)
		}
		if tc.store.Snapshot().Service(serviceID(2)) != nil {
			t.Error("the service still exists a minute after its removal")
		}
		if r.rejected.Load() == 0 {
			t.Error("no proposal was rejected, so the test did not cause the fault")
		}
		stop()
		close(r.entries)
		<-over
	})
}

// TestServiceStartsBesideManyFailingTasks runs 100 tasks that fail after each start. Other services
// must start without delay, and ended tasks must not accumulate.
func TestServiceStartsBesideManyFailingTasks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const nodes, replicas, step = 5, 100, 100 * time.Millisecond
		tc := newTestCluster(t)
		for n := range nodes {
			tc.node(n, nil)
		}
		f := newFakeAgents(tc, nodes, nil)
		f.crash = func(t *store.Task) bool { return t.Service == serviceID(1) }
		stop := tc.start()
		pass := func(d time.Duration) {
			for range d / step {
				time.Sleep(step)
				synctest.Wait()
				f.step()
			}
		}
		tc.create(1, replicas, nil)
		pass(8 * time.Second) // a failed task restarts after 5 s
		every := func(*store.Task) bool { return true }
		tc.wantTasks(2*replicas, "of the failing service after one restart of each", tc.tasks(1, every))
		tc.create(2, 5, nil)
		pass(time.Second)
		tc.wantTasks(5, "running beside the failing ones", tc.tasks(2, running))
		pass(time.Minute)
		if n, most := len(tc.tasks(1, every)), (reap.DefaultHistory+1)*replicas; n > most {
			t.Errorf("the state has %d tasks of the failing service after a minute, want at most %d", n, most)
		}
		tc.create(3, 5, nil)
		pass(time.Second)
		tc.wantTasks(5, "running after a minute of failures", tc.tasks(3, running))
		stop()
	})
}

// TestLongPendingReasonsFitTheLog checks that no proposal is too large if each of 4,000
// waiting tasks has a long reason. The reason is long because each node violates another
// constraint.
func TestLongPendingReasonsFitTheLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		labels := make(map[string]string)
		var constraints []string
		for _, c := range strings.Split("abcdefgh", "") {
			labels[c] = strings.Repeat(c, 5000)
			constraints = append(constraints, "node.labels."+c+"=="+labels[c])
		}
		for i, c := range slices.Sorted(maps.Keys(labels)) {
			tc.node(i, func(n *modelv1.Node) {
				n.Spec.Labels = maps.Clone(labels)
				delete(n.Spec.Labels, c)
			})
		}
		stop := tc.start()
		tc.create(1, 4000, func(_ *modelv1.Service, tpl *modelv1.TaskTemplate) {
			tpl.Placement = &modelv1.Placement{Constraints: constraints}
		})
		time.Sleep(time.Second)
		synctest.Wait()
		tasks := tc.tasks(1, func(*store.Task) bool { return true })
		if len(tasks) != 4000 {
			t.Fatalf("%d tasks, want 4000 pending", len(tasks))
		}
		if n := len(tasks[0].Reason); n*maxPageSlots <= maxEntry || n > 1500 {
			t.Errorf("pending reason of %d bytes; want at most 1500, and %d of them larger than an entry", n, maxPageSlots)
		}
		stop()
	})
}
