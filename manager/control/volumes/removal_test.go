package volumes_test

import (
	"context"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/control/volumes"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// pinnedWorld returns a swarm with ready nodes, of which dev01 has the data of the volume db.
func pinnedWorld(t *testing.T) (*world, swarmtest.NodeVolumes) {
	t.Helper()
	nodes := swarmtest.NodeVolumes{1: {{Name: "db", Id: num(90).Bytes()}}, 2: nil, 3: nil}
	w := volumeWorld(t, nodes)
	for n := range byte(3) {
		w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	}
	w.PutVolume(90, "db", 1, false)
	return w, nodes
}

func (w *world) endVolumeRemovals() {
	w.Helper()
	if err := w.KeepVolumes(w.Context()); err != nil {
		w.Error(err)
	}
}

// wantVolume checks that a pinned volume is "usable", "removing" or "gone".
func (w *world) wantVolume(name, want string) {
	w.Helper()
	got := "usable"
	if v := w.Snapshot().VolumeByName(name); v == nil {
		got = "gone"
	} else if v.GetRemoving() {
		got = "removing"
	}
	if got != want {
		w.Errorf("volume %s is %s, want %s", name, got, want)
	}
}

func TestTheLeaderEndsAnInterruptedRemovalAndDeletesNoData(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, nodes := pinnedWorld(t)
		w.PutVolume(90, "db", 1, true)
		w.PutVolume(91, "deleted", 2, true)
		w.PutVolume(92, "silent", 3, true)
		w.SetCallNode(func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
			if node == num(3) {
				<-ctx.Done()
				return ctx.Err()
			}
			return nodes.Call(ctx, node, kind, req, resp)
		})
		w.endVolumeRemovals() // the requests may still run
		w.wantVolume("db", "removing")
		w.wantVolume("deleted", "removing")

		w.Pass(2 * volumes.RemovalTime)
		w.endVolumeRemovals()
		w.wantVolume("db", "usable")
		w.wantVolume("deleted", "gone")
		w.wantVolume("silent", "removing")
		if len(nodes[1]) != 1 {
			t.Error("the leader has deleted the data of db")
		}

		w.SetCallNode(nodes.Call)
		w.endVolumeRemovals()
		w.wantVolume("silent", "gone")
	})
}

func TestTheLeaderKeepsAVolumeThatWasPinnedAgainWhileItAsked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := pinnedWorld(t)
		w.PutVolume(90, "db", 1, true)
		w.SetCallNode(func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message, proto.Message) error {
			w.PutVolume(90, "db", 1, false)
			return nil
		})
		w.Pass(2 * volumes.RemovalTime)
		w.endVolumeRemovals()
		w.wantVolume("db", "usable")
	})
}

func TestASlowRemovalEndsThePin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, nodes := pinnedWorld(t)
		w.SetCallNode(func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
			if kind == dispatchv1.StreamKind_STREAM_KIND_REMOVE_VOLUME {
				w.Pass(2 * volumes.RemovalTime)
				w.endVolumeRemovals()
				w.wantVolume("db", "usable")
			}
			return nodes.Call(ctx, node, kind, req, resp)
		})
		if _, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: "db"}); err != nil {
			t.Error(err)
		}
		w.wantVolume("db", "gone")
	})
}
