package control

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// readyWorld returns three nodes that take tasks.
func readyWorld(t *testing.T) *world {
	w := newWorld(t, 3)
	for n := range byte(3) {
		w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	}
	return w
}

// newPreviewWorld returns three nodes with one task of web each. No node takes a second one.
func newPreviewWorld(t *testing.T) *world {
	w := readyWorld(t)
	w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
		req.Template.Placement = &modelv1.Placement{MaxReplicasPerNode: 1}
	})
	w.Settle(nil)
	return w
}

// effectsText returns the sentences, each problem with "!" before it.
func effectsText(effects []*controlv1.Effect) string {
	var all []string
	for _, e := range effects {
		all = append(all, map[bool]string{true: "!"}[e.GetProblem()]+e.GetText())
	}
	return strings.Join(all, " ")
}

func (w *world) previewWeb(change func(*controlv1.UpdateServiceRequest)) (string, error) {
	v, before := w.View("web"), w.snapshot()
	req := &controlv1.UpdateServiceRequest{Ref: "web", Version: v.GetService().GetMeta().GetVersion(), Spec: proto.CloneOf(v.GetService().GetSpec()), Template: proto.CloneOf(v.GetTemplate())}
	change(req)
	resp, err := w.PreviewService(w.Ctx(), &controlv1.PreviewServiceRequest{Update: req})
	if w.snapshot() != before || !proto.Equal(w.View("web"), v) {
		w.Error("the preview has changed the state")
	}
	return effectsText(resp.GetEffects()), err
}

func scaleTo(replicas uint64) func(*controlv1.UpdateServiceRequest) {
	return func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = replicas }
}

func TestAPreviewNamesTheTasksThatStartStopAndWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPreviewWorld(t)
		w.Node(4, worker)
		w.Observe(4, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		for _, c := range []struct {
			change     func(*controlv1.UpdateServiceRequest)
			begin, end string
		}{
			{scaleTo(4), "web.4 starts on dev04.", ""},
			{scaleTo(10), "!web.5, web.6, web.7 and 3 more wait: no suitable node", " web.4 starts on dev04."},
			{scaleTo(0), "web.1, web.2 and web.3 stop.", ""},
			{func(req *controlv1.UpdateServiceRequest) { req.Template.Force++ }, "web.", " stops, and then its next task starts."},
			{func(req *controlv1.UpdateServiceRequest) {
				req.Template.Placement.Constraints = []string{"node.labels.zone==a"}
			}, "!web.", ""},
		} {
			if got, err := w.previewWeb(c.change); err != nil || !strings.HasPrefix(got, c.begin) || !strings.HasSuffix(got, c.end) {
				t.Errorf("got %q, %v; want %q…%q", got, err, c.begin, c.end)
			}
		}
		if got, err := w.previewWeb(scaleTo(3)); err != nil || got != "" {
			t.Errorf("without a change: got %q, %v; want no effect", got, err)
		}
		if _, err := w.previewWeb(scaleTo(1 << 40)); !errdefs.IsInvalidArgument(err) {
			t.Errorf("too many replicas: got %v, want the refusal of the update", err)
		}
	})
}

func TestThePreviewOfADrainSaysWhetherATaskFindsANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPreviewWorld(t)
		preview := func(to modelv1.Availability) string {
			resp, err := w.PreviewNode(w.Ctx(), &controlv1.PreviewNodeRequest{Ref: "dev02", Availability: to})
			if err != nil {
				t.Fatal(err)
			}
			return effectsText(resp.GetEffects())
		}
		var name string
		for task := range w.snapshot().TasksByNode(num(2)) {
			name = fmt.Sprint("web.", task.Slot)
		}
		if got := preview(modelv1.Availability_AVAILABILITY_PAUSE); got != "" {
			t.Errorf("pause: got %q, want no effect", got)
		}
		if got := preview(modelv1.Availability_AVAILABILITY_DRAIN); !strings.HasPrefix(got, "!"+name+" waits: ") {
			t.Errorf("drain without room: got %q, want that %s waits", got, name)
		}
		w.SetAvailability("dev02", modelv1.Availability_AVAILABILITY_DRAIN)
		w.Settle(nil)
		if got, want := preview(modelv1.Availability_AVAILABILITY_ACTIVE), name+" starts on dev02."; got != want {
			t.Errorf("activate: got %q, want %q", got, want)
		}
		if _, err := w.PreviewNode(w.Ctx(), &controlv1.PreviewNodeRequest{Ref: "dev02"}); !errdefs.IsInvalidArgument(err) {
			t.Errorf("without an availability: got %v, want a refusal", err)
		}
	})
}

// Nine tasks on three nodes that take four each: after a drain, two of three find a node.
func TestThePreviewOfADrainCountsTheRoomForAllTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := readyWorld(t)
		w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
			req.Spec.GetReplicated().Replicas, req.Template.Placement = 9, &modelv1.Placement{MaxReplicasPerNode: 4}
		})
		w.Settle(nil)
		resp, err := w.PreviewNode(w.Ctx(), &controlv1.PreviewNodeRequest{Ref: "dev02", Availability: modelv1.Availability_AVAILABILITY_DRAIN})
		if err != nil {
			t.Fatal(err)
		}
		w.SetAvailability("dev02", modelv1.Availability_AVAILABILITY_DRAIN)
		w.Settle(nil)
		if got, running := effectsText(resp.GetEffects()), w.View("web").GetRunning(); running != 8 || !strings.HasPrefix(got, "!") || !strings.Contains(got, "starts on dev01") {
			t.Errorf("the preview said %q, and then %d of 9 tasks ran; want that one waits, and the nodes of the others", got, running)
		}
	})
}

func TestAPreviewHasTheWarningsOfItsChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPreviewWorld(t)
		got, err := w.previewWeb(func(req *controlv1.UpdateServiceRequest) {
			req.Template.Placement.Constraints = []string{"engine.labels.disk!=slow"}
		})
		if want := "!Warning: service web is placed by"; err != nil || !strings.HasPrefix(got, want) {
			t.Errorf("got %q and %v, want %q first", got, err, want)
		}
	})
}
