package volumes_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/control/volumes"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A searchWorld is a pinWorld whose nodes pin data that they already have, and report it, as agents do.
type searchWorld struct {
	pinWorld
	calls *atomic.Int32
}

func newSearchWorld(t *testing.T, data swarmtest.NodeVolumes) searchWorld {
	w := searchWorld{newPinWorld(t), &atomic.Int32{}}
	for n, volumes := range data {
		for _, v := range volumes {
			w.nodes[n] = append(w.nodes[n], proto.CloneOf(v))
		}
	}
	w.SetCallNode(w.call)
	return w
}

func (w searchWorld) call(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
	w.calls.Add(1)
	create, _ := req.(*dispatchv1.CreateVolumeRequest)
	i := slices.IndexFunc(w.nodes[node[15]], func(v *modelv1.NodeVolume) bool { return v.GetName() == create.GetName() })
	if i < 0 {
		return w.nodes.Call(ctx, node, kind, req, resp)
	}
	v := w.nodes[node[15]][i]
	if len(v.GetId()) == 0 {
		v.Id = create.GetId()
	}
	resp.(*dispatchv1.CreateVolumeResponse).Volume = v
	d := proto.CloneOf(w.Snapshot().Node(node).GetDescription())
	if d.Volumes == nil {
		d.Volumes = make(map[string][]byte)
	}
	d.Volumes[v.GetName()] = v.GetId()
	return w.Raft.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: node.Bytes(), Description: d}}})
}

// wantPin checks the node of a pinned volume, and that the node has the id beside its data. "" means no pin.
func (w searchWorld) wantPin(name, node string) {
	w.Helper()
	v := w.Snapshot().VolumeByName(name)
	if v == nil || node == "" {
		if v != nil || node != "" {
			w.Errorf("volume %s has the pin %v, want one to %q", name, v, node)
		}
		return
	}
	marked := slices.ContainsFunc(w.nodes[v.GetNode()[15]], func(data *modelv1.NodeVolume) bool { return slices.Equal(data.GetId(), v.GetId()) })
	if got := display.NodeNameOf(w.Snapshot(), swarmtest.ID(v.GetNode())); got != node || !v.GetUsed() || !marked {
		w.Errorf("volume %s is pinned to %s, used %v, marked %v; want %s, used and marked", name, got, v.GetUsed(), marked, node)
	}
}

func addPin(req *controlv1.UpdateServiceRequest) {
	req.Template.Container.Mounts[0].VolumeOptions = map[string]string{"pin": "true"}
}

func TestAPinForAServiceWithoutTasksGoesToTheData(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, swarmtest.NodeVolumes{3: {{Name: "data"}}})
		w.Create(plainService("data", 0))
		w.change(addPin)
		w.wantPin("data", "dev03")
		w.scale(1)
		w.wantPlaces("dev03*")
	})
}

func TestEachNewSlotGetsItsData(t *testing.T) {
	t.Parallel()
	w := newSearchWorld(t, swarmtest.NodeVolumes{3: {{Name: "db-1"}, {Name: "db-2"}}, 2: {{Name: "db-3"}}})
	w.Create(plainService("{{.Service.Name}}-{{.Task.Slot}}", 2))
	if err := w.Update("db", addPin); err != nil {
		t.Fatal(err)
	}
	w.wantPin("db-1", "dev03")
	w.wantPin("db-2", "dev03")
	w.wantPin("db-3", "")
	if err := w.Update("db", func(req *controlv1.UpdateServiceRequest) {
		req.Spec.GetReplicated().Replicas = 2 * volumes.MaxSearchedNames
	}); err != nil {
		t.Fatal(err)
	}
	w.wantPin("db-3", "dev02")
	w.wantPin("db-4", "")
}

func TestANewPinGoesToTheOnlyNodeWithData(t *testing.T) {
	t.Parallel()
	data, unused := []*modelv1.NodeVolume{{Name: "data"}}, []*modelv1.NodeVolume{{Name: "data", Unused: true}}
	for name, tt := range map[string]struct {
		data                   swarmtest.NodeVolumes
		down                   byte
		node, warning, refusal string
	}{
		"one node":      {data: swarmtest.NodeVolumes{2: data}, node: "dev02", warning: "volume data is now pinned to node dev02"},
		"one is unused": {data: swarmtest.NodeVolumes{1: unused, 3: data}, node: "dev03", warning: "pinned to node dev03"},
		"pinned before": {data: swarmtest.NodeVolumes{2: {{Name: "data", Id: num(90).Bytes()}}}, node: "dev02", warning: "pinned to node dev02"},
		"one is down":   {data: swarmtest.NodeVolumes{2: data}, down: 3, node: "dev02", warning: "may have data of volume data, which is pinned without that data: node dev03 is down"},
		"two nodes":     {data: swarmtest.NodeVolumes{1: data, 3: data}, refusal: "2 nodes have data with this name: dev01, dev03"},
	} {
		service, volume := pinnedService("db", "data"), &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: "data", Node: lookup.Self, Options: map[string]string{"pin": "true"}}
		for kind, send := range map[string]func(searchWorld) (interface{ GetWarnings() []string }, error){
			"service": func(w searchWorld) (interface{ GetWarnings() []string }, error) {
				return w.CreateService(w.Ctx(), service)
			},
			"volume": func(w searchWorld) (interface{ GetWarnings() []string }, error) {
				return w.CreateVolume(w.Ctx(), volume)
			},
		} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				w := newSearchWorld(t, tt.data)
				delete(w.nodes, tt.down)
				resp, err := send(w)
				w.wantPin("data", tt.node)
				if tt.refusal != "" {
					w.WantRefusal(err, errdefs.IsFailedPrecondition, tt.refusal, "ctl volume use NODE/data")
					return
				}
				if got := strings.Join(resp.GetWarnings(), "\n"); err != nil || !strings.Contains(got, tt.warning) {
					t.Errorf("warnings %q, error %v; want %q", got, err, tt.warning)
				}
				if _, err := send(w); err != nil {
					t.Errorf("the same request again: %v", err)
				}
			})
		}
	}
}

func TestARefusedRequestPinsNothing(t *testing.T) {
	t.Parallel()
	w := newSearchWorld(t, swarmtest.NodeVolumes{2: {{Name: "db-1"}, {Name: "db-2"}}, 3: {{Name: "db-2"}}})
	w.Create(web())
	ambiguous := plainService("db-{{.Task.Slot}}", 2)
	ambiguous.Template.Container.Mounts[0].VolumeOptions = map[string]string{"pin": "true"}
	for _, req := range []*controlv1.CreateServiceRequest{ambiguous, pinnedService("web", "db-1")} {
		if _, err := w.CreateService(w.Ctx(), req); err == nil {
			t.Errorf("service %s was created, want an error", req.GetSpec().GetName())
		}
		w.wantPin("db-1", "")
		if got := w.nodes[2][0].GetId(); got != nil {
			t.Errorf("the data has the id %x, want none", got)
		}
	}
}

func TestOnlyANewPinAsksTheNodes(t *testing.T) {
	t.Parallel()
	w := newSearchWorld(t, swarmtest.NodeVolumes{2: {{Name: "data"}}, 3: {{Name: "data"}}})
	w.Task(91, w.Create(plainService("data", 1)), 1, 2, taskstate.Running)
	// The slot does not know the copy on dev03, as after scaling to 0 and back.
	w.WantRefusal(w.Update("db", addPin), errdefs.IsFailedPrecondition, "dev02, dev03", "ctl volume use NODE/data")
	if err := w.createPin("dev02"); err != nil {
		t.Fatal(err)
	}
	w.pin("other")
	w.calls.Store(0)
	w.Create(web())
	w.Create(pinnedService("other", "other"))
	for _, edit := range []func(*controlv1.UpdateServiceRequest){addPin, func(req *controlv1.UpdateServiceRequest) { req.Template.Force++ }} {
		if err := w.Update("db", edit); err != nil {
			t.Fatal(err)
		}
	}
	if got := w.calls.Load(); got != 0 {
		t.Errorf("%d calls to nodes, want none", got)
	}
}

func TestScalingUpDoesNotUndoAnUnpin(t *testing.T) {
	t.Parallel()
	w := newSearchWorld(t, swarmtest.NodeVolumes{3: {{Name: "data"}}})
	w.Create(plainService("data", 0))
	if err := w.Update("db", addPin); err != nil {
		t.Fatal(err)
	}
	if _, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: newRequestID(), Ref: "data"}); err != nil {
		t.Fatal(err)
	}
	if err := w.Update("db", func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = 1 }); err != nil {
		t.Fatal(err)
	}
	w.wantPin("data", "")
}

// createPin pins the volume data to a node.
func (w pinWorld) createPin(node string) error {
	_, err := w.CreateVolume(w.Ctx(), &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: "data", Node: node, Options: map[string]string{"pin": "true"}})
	return err
}

// TestTheLastTaskDoesNotChooseTheDataOfOthers has a database on dev03, and a newer task with an empty volume on dev02.
func TestTheLastTaskDoesNotChooseTheDataOfOthers(t *testing.T) {
	t.Parallel()
	for name, pin := range map[string]func(searchWorld) error{
		"another service": func(w searchWorld) error {
			w.Task(91, w.Create(plainService("data", 1)), 1, 3, taskstate.Running)
			backup := plainService("data", 1)
			backup.Spec.Name, backup.Template.Container.Args = "backup", nil
			w.Task(92, w.Create(backup), 1, 2, taskstate.Running)
			return w.Update("backup", addPin)
		},
		"another replica": func(w searchWorld) error {
			readers := plainService("data", 2)
			readers.Template.Container.Mounts[0].ReadOnly = true
			db := w.Create(readers)
			w.Task(91, db, 1, 3, taskstate.Running)
			w.Task(92, db, 2, 2, taskstate.Running)
			return w.Update("db", addPin)
		},
		"a constraint that leads back to the data": func(w searchWorld) error {
			w.Task(92, w.Create(plainService("data", 1)), 1, 2, taskstate.Running)
			return w.Update("db", func(req *controlv1.UpdateServiceRequest) {
				addPin(req)
				req.Template.Placement = &modelv1.Placement{Constraints: []string{"node.hostname==dev03"}}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newSearchWorld(t, swarmtest.NodeVolumes{2: {{Name: "data"}}, 3: {{Name: "data"}}})
			w.WantRefusal(pin(w), errdefs.IsFailedPrecondition, "2 nodes have data with this name: dev02, dev03", "ctl volume use NODE/data")
		})
	}
}

// TestANewPinGoesToAVolumeThatAnOperatorHasCreatedForADisk: only that volume has the options that lead to the data.
func TestANewPinGoesToAVolumeThatAnOperatorHasCreatedForADisk(t *testing.T) {
	t.Parallel()
	disk := swarmtest.NodeVolumes{3: {{Name: "data", Unused: true, Options: map[string]string{"type": "ext4", "device": "/dev/sdb"}}}}
	w := newSearchWorld(t, disk)
	w.Create(pinnedService("db", "data"))
	w.wantPin("data", "dev03")

	// A mount with options of its own does not need it. It can be left from a task with a wrong device.
	w, req := newSearchWorld(t, disk), pinnedService("db", "data")
	req.Template.Container.Mounts[0].VolumeOptions = map[string]string{"pin": "true", "type": "ext4", "device": "/dev/sdc"}
	w.Create(req)
	w.wantPin("data", "")
}

// TestAVolumeCanBeCreatedForAPinThatNoTaskHasUsed: the scheduler has pinned it for a task with a wrong image.
func TestAVolumeCanBeCreatedForAPinThatNoTaskHasUsed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		w.Create(pinnedService("db", "data"))
		w.Settle(swarmtest.Ends(taskstate.Rejected, "no such image"))
		if err := w.createPin("dev01"); err != nil {
			t.Error(err)
		}
		w.reportVolumes(1)
		w.restart()
		w.wantPlaces("dev01*")
		w.wantPin("data", "dev01")
	})
}

// reportVolumes lets node n report the ids of its volumes.
func (w searchWorld) reportVolumes(n byte) {
	w.Helper()
	d := proto.CloneOf(w.Snapshot().Node(num(n)).GetDescription())
	d.Volumes = make(map[string][]byte)
	for _, v := range w.nodes[n] {
		d.Volumes[v.GetName()] = v.GetId()
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(n).Bytes(), Description: d}}})
}
