package volumes_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// joinAs adds the ready node n with a host name. It lists the pinned volume data with the id x.
func (w *world) joinAs(n byte, host string, x id.ID) {
	w.Helper()
	w.Node(n, modelv1.Role_ROLE_WORKER)
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(n).Bytes(), Description: &modelv1.NodeDescription{
		Hostname: host, FeatureLevel: featurelevel.Floor, WireguardKey: []byte{n}, History: w.Snapshot().Cluster().GetHistory(), Volumes: map[string][]byte{"data": x.Bytes()},
	}}}})
}

// newRejoinWorld returns a swarm in which dev03 has the pinned volume data with the id 90. Its host answers as node 4.
func newRejoinWorld(t *testing.T, moved bool) pinWorld {
	w := newPinWorld(t)
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(90).Bytes(), Name: "data", Node: num(3).Bytes(), Used: true, Moved: moved}}})
	w.rejoin(num(90), 3)
	w.Create(pinnedService("db", "data"))
	w.wantPlaces("dev03*")
	delete(w.nodes, 3)
	w.nodes[4] = []*modelv1.NodeVolume{{Name: "data", Id: num(90).Bytes()}}
	w.SetCallNode(func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
		if created, ok := resp.(*dispatchv1.CreateVolumeResponse); ok && node == num(4) { // an agent returns the volume that exists
			created.Volume = w.nodes[4][0]
			return nil
		}
		return w.nodes.Call(ctx, node, kind, req, resp)
	})
	return w
}

func (w pinWorld) wantPinOn(n byte) {
	w.Helper()
	if v := w.Snapshot().VolumeByName("data"); swarmtest.ID(v.GetNode()) != num(n) || swarmtest.ID(v.GetId()) != num(90) {
		w.Errorf("volume %v, want its data on node %d", v, n)
	}
}

func TestAfterARestoreTwoRecordsOfOneHostAreOneCopy(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		moved, down, third bool
		host               string
		data, node         byte
		places             string
	}{
		"the same host":            {down: true, host: "dev03", data: 90, node: 4, places: "dev03*"},
		"a volume that has moved":  {moved: true, down: true, host: "dev03", data: 90, node: 4, places: "dev03*"},
		"a third node has a copy":  {down: true, third: true, host: "dev03", data: 90, node: 4, places: "pending"},
		"another host":             {down: true, host: "dev04", data: 90, node: 3, places: "pending"},
		"other data":               {down: true, host: "dev03", data: 91, node: 3, places: "pending"},
		"the old node is not down": {host: "dev03", data: 90, node: 3, places: "dev03*"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newRejoinWorld(t, tt.moved)
				w.Restore()
				w.joinAs(4, tt.host, num(tt.data))
				if tt.third {
					w.rejoin(num(90), 2)
				}
				w.rejoin(id.ID{}, 1, 2)
				if tt.down {
					w.MarkDown(3, w.Snapshot().Now().UnixNano())
					w.Pass(time.Minute)
				}
				if err := w.KeepVolumes(w.Ctx()); err != nil {
					t.Fatal(err)
				}
				w.wantPinOn(tt.node)
				w.wantPlaces(tt.places)
			})
		})
	}
}

func TestAMovedVolumeReturnsToItsHostByName(t *testing.T) {
	t.Parallel()
	const command = "ctl volume create --opt pin=true --node dev03 data"
	for _, unpin := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newRejoinWorld(t, true)
			w.MarkDown(3, w.Snapshot().Now().UnixNano())
			w.joinAs(4, "dev03", num(90))
			w.Pass(time.Minute)
			w.wantPlaces("dev03*?")
			w.wantFinding("volume data is on dev03, which is down", command)
			_, err := w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: num(3).String()})
			w.WantRefusal(err, errdefs.IsFailedPrecondition, "has the data of volume data", command)
			if unpin {
				w.scale(0)
				if _, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: newRequestID(), Ref: "data"}); err != nil {
					t.Fatal(err)
				}
			}
			if err := w.createPin("dev03"); err != nil {
				t.Fatal(err)
			}
			w.scale(1)
			w.wantPinOn(4)
			w.wantPlaces("dev03*")
		})
	}
}

func TestANameMeansTheOnlyNodeThatCanAnswer(t *testing.T) {
	t.Parallel()
	w := newMoveWorld(t)
	w.joinAs(4, "dev02", num(80))
	_, err := w.move(newRequestID(), "dev02")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "node dev02 is ambiguous", "")
	w.MarkDown(4, 1)
	if resp, err := w.move(newRequestID(), "dev02"); err != nil || !resp.GetDone() {
		t.Fatalf("move: %v, %v, want done", resp, err)
	}
	if resp, err := w.GetVolume(w.Ctx(), &controlv1.GetVolumeRequest{Ref: "dev02/db"}); err != nil || swarmtest.ID(resp.GetVolume().GetNode()) != num(2) {
		t.Errorf("dev02/db: %v, %v, want the volume of node 2", resp, err)
	}
	if resp, err := w.ListVolumes(w.Ctx(), &controlv1.ListVolumesRequest{Filter: &controlv1.Filter{Nodes: []string{"dev02"}}}); err != nil || len(resp.GetVolumes()) != 1 {
		t.Errorf("the volumes of dev02: %v, %v, want one", resp, err)
	}
}
