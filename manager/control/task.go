package control

import (
	"context"
	"iter"
	"slices"
	"strconv"
	"sync"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// taskName returns "service.slot", or "service.node" for a task of a global service.
func taskName(v *controlv1.TaskView) string {
	if slot := v.GetTask().GetSlot(); slot != 0 {
		return v.GetServiceName() + "." + strconv.FormatUint(slot, 10)
	}
	return v.GetServiceName() + "." + id.Of(v.GetTask().GetNode()).String()
}

// ListTasks returns the tasks that match the filter.
func (s *Server) ListTasks(ctx context.Context, msg *controlv1.ListTasksRequest) (*controlv1.ListTasksResponse, error) {
	if err := lookup.CheckFilter("tasks", msg.GetFilter(), "ids", "names", "labels", "services", "nodes", "desired", "networks"); err != nil {
		return nil, err
	}
	snap := s.snapshot()
	f, err := s.resolve(ctx, snap, msg.GetFilter())
	if err != nil {
		return nil, err
	}
	resp, p := &controlv1.ListTasksResponse{Now: now(snap)}, pager{page: msg.GetPage()}
	candidates, ahead, evictions := f.candidates(snap), display.LogTimeAhead(snap), display.NewEvictions(snap)
	preview := sync.OnceValue(func() *reconcile.Preview { return reconcile.NewPreview(snap) })
	reasons := clustervolumes.NewReasons(snap)
	if p.page != nil && len(f.services)+len(f.nodes)+len(f.networks) > 0 {
		candidates = slices.Values(slices.SortedFunc(candidates, func(a, b *store.Task) int { return id.Compare(a.ID, b.ID) }))
	}
	for t := range candidates {
		if p.skips(t.ID[:]) {
			continue
		}
		v := display.Task(snap, t)
		if v.Task.Desired = displayedState(snap, t); !f.passes(snap, t, v) {
			continue
		}
		v.StateSince, v.NextAt = stateSince(v.GetTask().GetStatus(), resp.GetNow(), ahead), display.NextTaskAt(snap, t, preview)
		if v.MustLeave = evictions.MustLeave(t); v.GetMustLeave() {
			v.Blocked = preview().Blocked(t)
		}
		reasons.AddTo(v)
		if mayOnlyDiscover(ctx) {
			v = discoveredTask(v)
		} else if msg.GetTemplates() {
			v.Template = placeholder.VisibleTaskTemplate(display.TaskPlaceholders(snap, t))
			if !seesValues(ctx, v.GetServiceName()) {
				v.Template = clusterspec.WithHiddenValues(v.GetTemplate())
			}
		}
		if !p.addItem(t.ID.Bytes(), v) {
			break
		}
		resp.Tasks = append(resp.Tasks, v)
	}
	if msg.GetPulls() && !mayOnlyDiscover(ctx) {
		s.Pulls(ctx, resp.GetTasks()).AddTo(resp.GetTasks())
	}
	resp.NextPage = p.next
	return resp, nil
}

// displayedState returns the desired state for display. A task that ended by itself keeps the
// desired state RUNNING in the store, because package orchestrate needs it. Lists show it
// as SHUTDOWN, or COMPLETE for a completed task of a job, so that it does not appear among the tasks that
// should run.
func displayedState(snap *store.Snapshot, t *store.Task) taskstate.State {
	switch {
	case display.AwaitsNode(snap, t): // as in watchedTask
		return taskstate.Shutdown
	case !t.Terminal():
		return t.Desired
	case t.Run != 0 && t.Observed == taskstate.Complete:
		return max(t.Desired, taskstate.Complete)
	}
	return max(t.Desired, taskstate.Shutdown)
}

// candidates returns the smallest indexed set of tasks that contains all matches.
func (f taskFilter) candidates(snap *store.Snapshot) iter.Seq[*store.Task] {
	switch {
	case len(f.services) > 0:
		return func(yield func(*store.Task) bool) { forEachUnique(f.services, snap.TasksByService, yield) }
	case len(f.nodes) > 0:
		return func(yield func(*store.Task) bool) { forEachUnique(f.nodes, snap.TasksByNode, yield) }
	case len(f.networks) == 1: // a task can be in several networks
		return tasksIn(snap, f.networks[0])
	}
	return snap.Tasks()
}

// forEachUnique calls yield for the values of all keys. It ignores duplicate keys.
func forEachUnique[K comparable, V any](keys []K, of func(K) iter.Seq[V], yield func(V) bool) {
	seen := make(map[K]bool, len(keys))
	for _, k := range keys {
		if seen[k] {
			continue
		}
		seen[k] = true
		for v := range of(k) {
			if !yield(v) {
				return
			}
		}
	}
}
