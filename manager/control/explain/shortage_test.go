package explain_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// answerStats makes the nodes answer requests for the usage of tasks with answer.
func (w *world) answerStats(answer func(ctx context.Context, node id.ID, tasks [][]byte) ([]*controlv1.TaskUsage, error)) {
	w.SetCallNode(func(ctx context.Context, node id.ID, _ dispatchv1.StreamKind, req, resp proto.Message) (err error) {
		if asked, is := req.(*controlv1.NodeStatsRequest); is {
			resp.(*controlv1.NodeStatsResponse).Tasks, err = answer(ctx, node, asked.GetTasks())
		}
		return err
	})
}

func TestExplainShowsARunningTaskThatLacksMemoryOrCPUTime(t *testing.T) {
	t.Parallel()
	const now = int64(100 * time.Hour)
	killed := func(n uint64, ago time.Duration) *controlv1.TaskUsage {
		return &controlv1.TaskUsage{At: now, OomKills: n, LastOomKillAt: now - int64(ago)}
	}
	limited := func(part, of time.Duration) *controlv1.TaskUsage {
		return &controlv1.TaskUsage{At: now, CpuLimited: int64(part), CpuObserved: int64(of)}
	}
	for name, tt := range map[string]struct {
		usage     *controlv1.TaskUsage
		unlimited bool
		want      string
	}{
		"a node with version 0.4":  {usage: &controlv1.TaskUsage{At: now, Cpu: 5, Memory: 7}},
		"slight throttling":        {usage: limited(74*time.Second, 5*time.Minute)},
		"a busy start of the task": {usage: limited(10*time.Second, 10*time.Second)},
		"throttling": {usage: limited(75*time.Second, 5*time.Minute), want: `web.1: it runs, but its CPU limit slows it down
  web.1 on dev01: at the limit of 0.05 CPUs for 25 % of the last 5m0s
  next: ctl service update --limit-cpu NUMBER web`},
		"recent kills": {usage: killed(3, 2*time.Minute), want: `web.1: it runs, but the kernel kills its processes: out of memory
  web.1 on dev01: 3 processes killed, the last one 2 minutes ago; the memory limit is 64MiB
  next: ctl service update --limit-memory SIZE web`},
		"an old kill": {usage: killed(1, 3*time.Hour), want: `web.1: it runs, but the kernel has killed processes in it earlier: out of memory
  web.1 on dev01: 1 process killed 3 hours ago; the memory limit is 64MiB
  next: ctl service update --limit-memory SIZE web`},
		"a kill of unknown age without a limit": {usage: &controlv1.TaskUsage{At: 1, OomKills: 1}, unlimited: true,
			want: `web.1: it runs, but the kernel has killed processes in it earlier: out of memory
  web.1 on dev01: 1 process killed before the daemon started; the task has no memory limit, so the node lacked memory
  next: ctl service update --reserve-memory SIZE web`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
				w.answerStats(func(_ context.Context, _ id.ID, tasks [][]byte) ([]*controlv1.TaskUsage, error) {
					tt.usage.Task = tasks[0]
					return []*controlv1.TaskUsage{tt.usage}, nil
				})
				w.OneWeb(func(req *controlv1.CreateServiceRequest) {
					if !tt.unlimited {
						req.Template.Limits = &modelv1.Limits{MemoryBytes: 64 << 20, NanoCpus: 50e6}
					}
				})
				w.Settle(nil)
				for _, ref := range []string{"web", "web.1"} {
					if got := w.FormatAnswer(ref); got != tt.want {
						t.Errorf("answer for %s:\n%s\n\nwant:\n%s", ref, got, tt.want)
					}
				}
			})
		})
	}
}

func TestExplainWaitsASecondForTheUsageOfSilentNodesAndBelievesANodeOnlyAboutItsOwnTasks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		for n := range byte(3) {
			w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		}
		w.answerStats(func(ctx context.Context, node id.ID, _ [][]byte) (all []*controlv1.TaskUsage, err error) {
			if node != num(1) {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			for task := range w.Snapshot().Tasks() {
				all = append(all, &controlv1.TaskUsage{Task: task.ID.Bytes(), At: 2, OomKills: 1, LastOomKillAt: 1})
			}
			return all, nil
		})
		w.ThreeWebs(nil)
		w.Settle(nil)
		began := time.Now()
		got := w.FormatAnswer("web")
		if took := time.Since(began); took > time.Second {
			t.Errorf("the answer took %v, want at most a second", took)
		}
		for text, want := range map[string]int{"process killed": 1, "on dev01: 1 process killed": 1, "it is not known whether": 1, "has not answered in time": 2} {
			if n := strings.Count(got, text); n != want {
				t.Errorf("the answer has %q %d times, want %d:\n%s", text, n, want, got)
			}
		}
	})
}
