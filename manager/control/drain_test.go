package control

import (
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// never stands for the largest deadline of a node.
const never = time.Duration(math.MaxInt64)

// newDrainWorld returns three managers with the label disk and a task of web each, which needs the label and the role.
func newDrainWorld(t *testing.T, perNode uint64) *world {
	w := readyWorld(t)
	for _, ref := range []string{"dev01", "dev02", "dev03"} {
		w.changeNode(&controlv1.UpdateNodeRequest{Ref: ref, LabelsAdd: map[string]string{"disk": "ssd"}})
	}
	w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
		req.Template.Placement = &modelv1.Placement{Constraints: []string{"node.labels.disk==ssd", "node.role==manager"}, MaxReplicasPerNode: perNode}
	})
	w.Settle(nil)
	return w
}

func (w *world) changeNode(req *controlv1.UpdateNodeRequest) *controlv1.UpdateNodeResponse {
	w.Helper()
	resp, err := w.updateNode(req)
	if err != nil {
		w.Fatal(err)
	}
	return resp
}

func (w *world) setDrainDeadline(d time.Duration) error {
	_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: &modelv1.ClusterSpec{DrainDeadline: int64(d)}})
	return err
}

// timeLeft returns the time until the deadline of a node. It is rounded, because each entry advances the log time.
func (w *world) timeLeft(n *modelv1.Node) time.Duration {
	if by := n.GetLeaveBy(); by == 0 || by == math.MaxInt64 {
		return time.Duration(by)
	}
	return time.Duration(n.GetLeaveBy() - w.snapshot().Now().UnixNano()).Round(10 * time.Second)
}

// nodeChange returns a request for dev02. A deadline is optional.
func nodeChange(what string, deadline ...time.Duration) *controlv1.UpdateNodeRequest {
	req := map[string]*controlv1.UpdateNodeRequest{
		"drain":         {Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum()},
		"activate":      {Availability: modelv1.Availability_AVAILABILITY_ACTIVE.Enum()},
		"rename":        {Name: new("box")},
		"demote":        {Role: worker.Enum()},
		"remove label":  {LabelsRm: []string{"disk"}},
		"restore label": {LabelsAdd: map[string]string{"disk": "ssd"}},
		"other label":   {LabelsAdd: map[string]string{"rack": "1"}},
	}[what]
	if req.Ref = num(2).String(); len(deadline) > 0 {
		req.Deadline = new(int64(deadline[0]))
	}
	return req
}

func TestTheDeadlineOfANodeFollowsTheRequestsThatEvictItsTasks(t *testing.T) {
	t.Parallel()
	type requests = []*controlv1.UpdateNodeRequest
	const minute, hour = time.Minute, time.Hour
	for _, tt := range []struct {
		name     string
		swarm    time.Duration
		requests requests // ten seconds apart
		want     time.Duration
	}{
		{"a drain without a deadline", 0, requests{nodeChange("drain")}, 0},
		{"the deadline of the swarm", hour, requests{nodeChange("drain")}, hour},
		{"that of the request wins", hour, requests{nodeChange("drain", minute)}, minute},
		{"also if it is 0", hour, requests{nodeChange("drain", 0)}, 0},
		{"never", 0, requests{nodeChange("drain", -1)}, never},
		{"a second drain extends it", 0, requests{nodeChange("drain", minute), nodeChange("drain", hour)}, hour},
		{"a second drain shortens it", 0, requests{nodeChange("drain", -1), nodeChange("drain", minute)}, minute},
		{"a client that cannot wait ends it", 0, requests{nodeChange("drain", -1), nodeChange("drain")}, 0},
		{"and does not extend it", hour, requests{nodeChange("drain", minute), nodeChange("drain")}, 50 * time.Second},
		{"other changes of a drained node keep it", 0, requests{
			nodeChange("drain", minute), nodeChange("rename"), nodeChange("remove label", hour), nodeChange("demote"),
		}, 30 * time.Second},
		{"an active node has none", hour, requests{nodeChange("drain", -1), nodeChange("activate")}, 0},
		{"unless a constraint evicts a task", 0, requests{nodeChange("drain", -1), nodeChange("remove label"), nodeChange("activate")}, never},
		{"a label that evicts a task", 0, requests{nodeChange("remove label", minute)}, minute},
		{"a role that evicts a task", 0, requests{nodeChange("demote", minute)}, minute},
		{"a label that evicts none", hour, requests{nodeChange("other label", minute)}, 0},
		{"it keeps the deadline of another one", 0, requests{nodeChange("remove label", minute), nodeChange("other label", hour)}, 50 * time.Second},
		{"and that of a role", 0, requests{nodeChange("demote", minute), nodeChange("other label")}, 50 * time.Second},
		{"a repeated change of a label", 0, requests{nodeChange("remove label", -1), nodeChange("remove label", minute)}, minute},
		{"a restored label", 0, requests{nodeChange("remove label", -1), nodeChange("restore label", minute)}, 0},
		{"a drain after a label", 0, requests{nodeChange("remove label", -1), nodeChange("drain")}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newDrainWorld(t, 0)
			if err := w.setDrainDeadline(tt.swarm); err != nil {
				t.Fatal(err)
			}
			var n *modelv1.Node
			for _, req := range tt.requests {
				w.Pass(10 * time.Second)
				n = w.changeNode(req).GetNode().GetNode()
			}
			if got := w.timeLeft(n); got != tt.want {
				t.Errorf("%s: the deadline is in %v, want %v", tt.name, got, tt.want)
			}
		})
	}
}

func TestARepeatedDrainOfAnEmptyNodeChangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := readyWorld(t)
		first := w.changeNode(nodeChange("drain", time.Minute)).GetNode().GetNode().GetMeta().GetVersion()
		w.Pass(time.Second)
		if got := w.changeNode(nodeChange("drain", time.Minute)).GetNode().GetNode().GetMeta().GetVersion(); got != first {
			t.Errorf("the node has version %d, want %d as before", got, first)
		}
	})
}

func TestDeadlinesAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newDrainWorld(t, 0)
		w.WantRefusal(w.setDrainDeadline(clusterspec.MaxDrainDeadline+1), errdefs.IsInvalidArgument, "at most 168h", "")
		_, err := w.updateNode(nodeChange("drain", math.MaxInt64))
		w.WantRefusal(err, errdefs.IsInvalidArgument, "at most 168h", "")
	})
}

// leavingTasks returns the names of the nodes of the tasks that must leave.
func (w *world) leavingTasks() (nodes []string) {
	w.Helper()
	resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
	if err != nil {
		w.Fatal(err)
	}
	for _, v := range resp.GetTasks() {
		if v.GetMustLeave() {
			nodes = append(nodes, v.GetNodeName())
		}
	}
	return nodes
}

func TestATaskMustLeaveUntilItHasEnded(t *testing.T) {
	t.Parallel()
	for _, change := range []string{"drain", "remove label"} {
		synctest.Test(t, func(t *testing.T) {
			w := newDrainWorld(t, 0)
			w.Pass(time.Minute) // a drain waits until new tasks have been monitored
			if warnings := w.changeNode(nodeChange(change, time.Minute)).GetWarnings(); len(warnings) > 0 {
				t.Errorf("%s with room elsewhere: warnings %q, want none", change, warnings)
			}
			if got := w.leavingTasks(); !slices.Equal(got, []string{"dev02"}) {
				t.Errorf("%s: tasks on %v must leave, want one on dev02", change, got)
			}
			w.Settle(nil)
			if got, running := w.leavingTasks(), w.View("web").GetRunning(); len(got) > 0 || running != 3 {
				t.Errorf("%s: tasks on %v must still leave and %d run, want none and 3", change, got, running)
			}
		})
	}
}

func TestAChangeOfANodeNamesTheTasksThatFindNoOtherOne(t *testing.T) {
	t.Parallel()
	for _, change := range []string{"drain", "remove label", "demote"} {
		synctest.Test(t, func(t *testing.T) {
			w := newDrainWorld(t, 1)
			warnings := w.changeNode(nodeChange(change, time.Minute)).GetWarnings()
			if !slices.ContainsFunc(warnings, func(text string) bool {
				return strings.HasPrefix(text, "web.") && strings.Contains(text, " has no other node: ") && strings.Contains(text, "the maximum of 1 replica")
			}) {
				t.Errorf("%s: warnings %q, want the task and the reason", change, warnings)
			}
		})
	}
}

func TestThePreviewOfADrainShowsAllTasksAlsoIfTheSwarmHasADeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := readyWorld(t)
		w.ThreeWebs(func(req *controlv1.CreateServiceRequest) { req.Spec.GetReplicated().Replicas = 6 })
		w.Settle(nil)
		if err := w.setDrainDeadline(time.Hour); err != nil {
			t.Fatal(err)
		}
		resp, err := w.PreviewNode(w.Ctx(), &controlv1.PreviewNodeRequest{Ref: "dev02", Availability: modelv1.Availability_AVAILABILITY_DRAIN})
		if got := effectsText(resp.GetEffects()); err != nil || !strings.Contains(got, "starts on dev01") || !strings.Contains(got, "starts on dev03") {
			t.Errorf("got %q, %v; want the next nodes of both tasks", got, err)
		}
	})
}
