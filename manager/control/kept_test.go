package control

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A deployment of a stack waits for each listed task that is meant to run.
func TestTheListsShowAKeptGlobalTaskAsShutDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		for n := range byte(2) {
			w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		}
		req := web()
		req.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		w.Create(req)
		w.Settle(nil)
		w.MarkDown(2, now(w.snapshot()))
		w.Settle(nil)
		list, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
		if err != nil || len(list.GetTasks()) != 2 {
			t.Fatalf("got %v, %v; want two tasks", list, err)
		}
		for _, v := range list.GetTasks() {
			stored := w.snapshot().Task(id.Of(v.GetTask().GetId()))
			if shutDown := v.GetTask().GetDesired() == taskstate.Shutdown; !stored.HoldsReplica() || shutDown != (stored.Node == swarmtest.Num(2)) {
				t.Errorf("the task on %s is stored as %v, and listed as %v", v.GetNodeName(), stored.Desired, v.GetTask().GetDesired())
			}
		}
		if v := w.View("web"); v.GetRunning() != 1 || v.GetDesired() != 1 || v.GetLeftOut() != 1 {
			t.Errorf("got %d of %d tasks and %d nodes left out, want 1 of 1 and 1", v.GetRunning(), v.GetDesired(), v.GetLeftOut())
		}
	})
}

func TestTheViewsNameTheLostNodeOfATaskWithoutAPin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		for n := range byte(2) {
			w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		}
		req := web()
		req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}
		service := w.Create(req)
		w.Settle(nil)
		old := slices.Collect(w.snapshot().TasksByService(service))[0]
		home, name := old.Node[15], display.NodeName(w.snapshot().Node(old.Node))
		explains := func(want ...string) {
			t.Helper()
			got, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "web"})
			for _, text := range want {
				if err != nil || !strings.Contains(got.String(), text) {
					t.Errorf("got %v, %v; want %q", got, err, text)
				}
			}
		}

		w.Observe(home, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN, LostSince: w.snapshot().Now().UnixNano(), Message: phrase.Silence(false, false)})
		w.Settle(nil)
		explains("no contact with its node "+name, "a replacement is assigned to ")

		w.Observe(3-home, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: w.snapshot().Now().UnixNano()})
		w.MarkDown(home, now(w.snapshot()))
		w.Settle(nil)
		explains("the old task is on " + name + ", which is down")
		if got := display.Task(w.snapshot(), w.snapshot().Task(old.ID)).GetTask().GetReason(); !strings.HasPrefix(got, "node "+name+" is down") {
			t.Errorf("the reason of the kept task is %q, want its node: Docker's API tells a kept task by its reason", got)
		}
	})
}

func TestAChangeThatDoesNotWaitForASilentNodeWarnsOfItsTasks(t *testing.T) {
	t.Parallel()
	const stillRuns, losesAll = "can keep running unchanged until their nodes answer again", "loses all its available tasks"
	for name, tt := range map[string]struct {
		replicas uint64
		volume   string
		want     []string
	}{
		"scale up":                       {replicas: 3},
		"scale to 0":                     {replicas: 0, volume: "data{{.Task.Slot}}", want: []string{stillRuns}},
		"scale down":                     {replicas: 1, volume: "data", want: []string{stillRuns}},
		"scale down to the slot with it": {replicas: 1, volume: "data{{.Task.Slot}}", want: []string{stillRuns, losesAll}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 2)
				req := web()
				req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 2}}
				req.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: tt.volume, Target: "/data"}}
				for n := range byte(2) {
					w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
				}
				service := w.Create(req)
				w.Settle(nil)
				w.MarkDown(slices.Collect(w.snapshot().TasksBySlot(service, 1))[0].Node[15], now(w.snapshot()))
				svc := proto.CloneOf(w.snapshot().Service(service))
				svc.Spec.GetReplicated().Replicas = tt.replicas
				resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: id.New().Bytes(), Ref: "web", Version: svc.GetMeta().GetVersion(), Spec: svc.GetSpec()})
				for _, text := range []string{stillRuns, losesAll} {
					if err != nil || strings.Contains(strings.Join(resp.GetWarnings(), "\n"), text) != slices.Contains(tt.want, text) {
						t.Errorf("got %v, %v; want the warnings %q", resp, err, tt.want)
					}
				}
			})
		})
	}
}
