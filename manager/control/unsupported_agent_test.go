package control

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// refuse gives node n an agent below the floor.
func (w *world) refuse(n byte, state modelv1.NodeState) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: num(n).Bytes(), Status: &modelv1.NodeStatus{State: state, LostSince: 1},
		Description: &modelv1.NodeDescription{Hostname: "old", Version: "v0.3.0", FeatureLevel: featurelevel.Floor - 1},
	}}})
}

func TestARefusedNodeIsNotGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := goneWorld(t)
		w.refuse(4, modelv1.NodeState_NODE_STATE_DOWN)
		if !w.hasNodeAfter(2*time.Hour, 4) {
			t.Error("the node was removed, although its containers can still run")
		}
	})
}

func TestAServiceWithATaskOnARefusedNodeCannotBeRemoved(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Task(100, w.Create(web()), 1, 2, taskstate.Running)
	remove := func() error {
		_, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "web"})
		return err
	}
	w.refuse(2, modelv1.NodeState_NODE_STATE_UNKNOWN)
	w.WantRefusal(remove(), errdefs.IsFailedPrecondition, "the managers refuse its node old", "ctl node rm --force")
	w.refuse(2, modelv1.NodeState_NODE_STATE_READY) // a manager with the previous version serves it
	if err := remove(); err != nil {
		t.Error(err)
	}
}

func TestAServiceWithATaskOnARefusedNodeCanGrowButNotShrink(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Task(100, w.Create(web()), 1, 2, taskstate.Running)
	scale := func(replicas uint64) error {
		return w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = replicas })
	}
	w.refuse(2, modelv1.NodeState_NODE_STATE_UNKNOWN)
	w.WantRefusal(scale(0), errdefs.IsFailedPrecondition, "the managers refuse its node old", "ctl node rm --force")
	if err := scale(9); err != nil {
		t.Error(err)
	}
}

func TestAnExclusiveServiceOnARefusedNodeCanBeRemoved(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	req := web()
	req.Spec.Exclusive = true
	w.Task(100, w.Create(req), 1, 2, taskstate.Running)
	w.refuse(2, modelv1.NodeState_NODE_STATE_UNKNOWN)
	if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "web"}); err != nil {
		t.Error(err)
	}
}

func TestTheRemovalOfARefusedNodeDoesNotAdviseWaiting(t *testing.T) {
	t.Parallel()
	w := goneWorld(t)
	w.refuse(4, modelv1.NodeState_NODE_STATE_UNKNOWN)
	_, err := w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: "old"})
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "is not down", "never becomes Down")
}
