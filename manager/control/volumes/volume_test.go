package volumes_test

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/controltest"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/control/volumes"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// world is a swarm with the whole control API.
type world struct{ *controltest.World }

var num, web, newRequestID = swarmtest.Num, swarmtest.Web, swarmtest.NewRequestID

func newWorld(t *testing.T, managers byte) *world { return &world{controltest.NewWorld(t, managers)} }

// volumeWorld returns a swarm of three nodes, whose agents are fake.
func volumeWorld(t *testing.T, agents swarmtest.NodeVolumes) *world {
	w := newWorld(t, 3)
	w.SetCallNode(agents.Call)
	return w
}

func pinnedService(name, source string) *controlv1.CreateServiceRequest {
	req := web()
	req.Spec.Name, req.Template.Container.Args = name, []string{name} // each service is another program
	req.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: source, Target: "/data", VolumeOptions: map[string]string{"pin": "true"}}}
	return req
}

func TestInvalidPinnedVolumesAreRefused(t *testing.T) {
	t.Parallel()
	w := volumeWorld(t, nil)
	for source, want := range map[string]string{
		"":                     "a pinned volume needs a name",
		"db-{{.Node.ID}}":      "can contain .Service and .Task.Slot: unknown placeholder .Node.ID",
		"db-{{.Task.ID}}":      "unknown placeholder .Task.ID",
		"db-{{.Task.Slot}}":    "",
		"{{.Service.Name}}-db": "",
	} {
		_, err := w.CreateService(w.Ctx(), pinnedService("", source))
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("source %q: %v, want %q", source, err, want)
		}
	}
	labelled := pinnedService("", "db")
	labelled.Template.Container.Mounts[0].VolumeLabels = map[string]string{"node": "{{.Node.ID}}"}
	if _, err := w.CreateService(w.Ctx(), labelled); err == nil || !strings.Contains(err.Error(), "the labels of a pinned volume can contain .Service and .Task.Slot: unknown placeholder .Node.ID") {
		t.Errorf("a label with the id of the node: %v", err)
	}
	for _, spec := range []*modelv1.ServiceSpec{
		{Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}},
		{Mode: &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}},
	} {
		global := pinnedService("", "db")
		global.Spec = spec
		if _, err := w.CreateService(w.Ctx(), global); err == nil || !strings.Contains(err.Error(), "a global service cannot have a pinned volume") {
			t.Errorf("%T with a pinned volume: %v", spec.GetMode(), err)
		}
	}
}

// TestThePinnedVolumeOfADownNode checks what users see of it, and what they can do.
func TestThePinnedVolumeOfADownNode(t *testing.T) {
	t.Parallel()
	w := volumeWorld(t, swarmtest.NodeVolumes{1: {{Name: "logs"}}, 3: nil})
	created, err := w.CreateService(w.Ctx(), pinnedService("db", "db"))
	if err != nil {
		t.Fatal(err)
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(90).Bytes(), Name: "db", Node: num(2).Bytes(), Used: true}}},
		&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{Id: num(91).Bytes(), Service: created.GetId(), Revision: 1, Slot: 1,
			Desired: taskstate.Running, Reason: "volume db is on dev02, which is down"}}})
	w.MarkDown(2, w.Snapshot().Now().UnixNano()-int64(3*time.Minute))
	tasks, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
	if err != nil || len(tasks.GetTasks()) != 1 || tasks.GetTasks()[0].GetTask().GetReason() != "volume db is on dev02, which is down for 3 minutes" {
		t.Errorf("tasks %v, %v, want the reason with the duration", tasks, err)
	}
	list, err := w.ListVolumes(w.Ctx(), &controlv1.ListVolumesRequest{})
	if err != nil || len(list.GetVolumes()) != 2 || len(list.GetWarnings()) != 1 {
		t.Fatalf("volumes %v, %v, want one that a node has and one that it does not offer", list, err)
	}
	if v := list.GetVolumes()[1]; v.GetVolume().GetName() != "db" || !v.GetPinned() || v.GetNodeName() != "dev02" || !slices.Equal(v.GetServices(), []string{"db"}) || !strings.Contains(v.GetFault(), "is down") {
		t.Errorf("pinned volume %v, want it on dev02, in use by db", v)
	}
	if _, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: "db"}); err == nil || !strings.Contains(rpc.HintOf(err), "ctl volume unpin db") {
		t.Errorf("the removal of a volume on a down node: %v", err)
	}
	demoted := proto.CloneOf(w.Snapshot().Node(num(2)))
	demoted.Role, demoted.Spec.Role = modelv1.Role_ROLE_WORKER, modelv1.Role_ROLE_WORKER
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: demoted}})
	if _, err := w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: "dev02", Force: true}); err == nil || !strings.Contains(err.Error(), "node dev02 has the data of volume db") {
		t.Errorf("the removal of the node: %v", err)
	}
	resp, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: newRequestID(), Ref: "db"})
	if err != nil || len(resp.GetWarnings()) != 1 || w.Snapshot().VolumeByName("db") != nil {
		t.Errorf("unpin: %v, %v, want a warning and no pin", resp, err)
	}
}

// TestANodeThatHasLeftGivesNoWarning: its host can be a member again, as another node.
func TestANodeThatHasLeftGivesNoWarning(t *testing.T) {
	t.Parallel()
	w := volumeWorld(t, swarmtest.NodeVolumes{1: {{Name: "logs"}}, 3: nil})
	for farewell, warnings := range map[modelv1.Farewell]int{modelv1.Farewell_FAREWELL_UNSPECIFIED: 1, modelv1.Farewell_FAREWELL_LEAVING: 0} {
		w.Observe(2, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, Farewell: farewell})
		list, err := w.ListVolumes(w.Ctx(), &controlv1.ListVolumesRequest{})
		if err != nil || len(list.GetVolumes()) != 1 || len(list.GetWarnings()) != warnings {
			t.Errorf("%v: %v, %v, want one volume and %d warnings", farewell, list, err, warnings)
		}
	}
}

func TestAVolumeIsRemovedOnlyWithoutUsers(t *testing.T) {
	t.Parallel()
	nodes := swarmtest.NodeVolumes{1: {{Name: "data", Tasks: [][]byte{num(91).Bytes()}}}, 2: {{Name: "data"}}, 3: nil}
	w := volumeWorld(t, nodes)
	service := pinnedService("web", "data")
	service.Template.Container.Mounts[0].VolumeOptions = nil
	created, err := w.CreateService(w.Ctx(), service)
	if err != nil {
		t.Fatal(err)
	}
	w.Task(91, swarmtest.ID(created.GetId()), 1, 1, taskstate.Running)
	remove := func(ref string) string {
		_, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: ref})
		if err == nil {
			return ""
		}
		return err.Error() + " (" + rpc.HintOf(err) + ")"
	}
	for ref, want := range map[string]string{
		"data":       "volume data is ambiguous: 2 nodes have one (name one of dev01/data, dev02/data)",
		"dev01/data": "volume data is in use by service web",
		"dev03/data": "volume dev03/data not found",
		"none":       "volume none not found",
		"/etc":       "volume /etc not found",
		"a b":        "want at least two letters",
		"dev09/data": "node dev09 not found",
	} {
		if got := remove(ref); !strings.Contains(got, want) {
			t.Errorf("rm %s: %q, want %q", ref, got, want)
		}
	}
	if got := remove("dev02/data"); got != "" || len(nodes[2]) > 0 || len(nodes[1]) != 1 {
		t.Errorf("rm dev02/data: %q, the nodes have %v", got, nodes)
	}
}

// TestAServiceWithoutTasksKeepsItsPinnedVolume: it needs the data when it is scaled up, or at the next
// run of a job.
func TestAServiceWithoutTasksKeepsItsPinnedVolume(t *testing.T) {
	t.Parallel()
	for _, spec := range []*modelv1.ServiceSpec{
		{Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{}}},
		{Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}},
	} {
		w := volumeWorld(t, swarmtest.NodeVolumes{1: {{Name: "db", Id: num(90).Bytes()}}, 2: nil, 3: nil})
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(90).Bytes(), Name: "db", Node: num(1).Bytes(), Used: true}}})
		service := pinnedService("sql", "db")
		service.Spec.Mode = spec.GetMode()
		if _, err := w.CreateService(w.Ctx(), service); err != nil {
			t.Fatal(err)
		}
		_, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: "db"})
		if err == nil || !strings.Contains(err.Error(), "volume db is in use by service sql") {
			t.Errorf("%T without tasks: the removal of its volume: %v, want refused", spec.GetMode(), err)
		}
	}
}

func TestCreateAndRemoveAPinnedVolume(t *testing.T) {
	t.Parallel()
	nodes := swarmtest.NodeVolumes{1: nil, 2: nil, 3: nil}
	w := volumeWorld(t, nodes)
	create := &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: "db", Node: "dev02", Options: map[string]string{"pin": "true"}}
	resp, err := w.CreateVolume(w.Ctx(), create)
	if err != nil || !resp.GetVolume().GetPinned() || resp.GetVolume().GetNodeName() != "dev02" {
		t.Fatalf("created %v, %v, want a volume that is pinned to dev02", resp, err)
	}
	elsewhere := &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: "db", Node: "dev03"}
	if _, err := w.CreateVolume(w.Ctx(), elsewhere); !errdefs.IsAlreadyExists(err) {
		t.Errorf("a volume with the name on another node: %v", err)
	}
	if _, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: "db"}); err != nil || len(nodes[2]) > 0 || w.Snapshot().VolumeByName("db") != nil {
		t.Errorf("rm: %v, the node has %v, want neither data nor pin", err, nodes[2])
	}
}

// TestAPinnedVolumeStaysUsableIfItsRemovalFails also checks that an operator can change his mind if the result is unknown.
func TestAPinnedVolumeStaysUsableIfItsRemovalFails(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		kind     error
		removing bool
	}{{"the node refuses", errdefs.ErrFailedPrecondition, false}, {"the answer is lost", errdefs.ErrUnavailable, true}} {
		nodes := swarmtest.NodeVolumes{1: {{Name: "db", Id: num(90).Bytes()}}, 2: nil, 3: nil}
		w := volumeWorld(t, nodes)
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(90).Bytes(), Name: "db", Node: num(1).Bytes(), Used: true}}})
		w.SetCallNode(func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
			switch req.(type) {
			case *dispatchv1.RemoveVolumeRequest:
				return rpc.Errorf(tt.kind, "volume db is in use by task 7")
			case *dispatchv1.CreateVolumeRequest: // an agent returns the volume that exists
				resp.(*dispatchv1.CreateVolumeResponse).Volume = nodes[1][0]
				return nil
			}
			return nodes.Call(ctx, node, kind, req, resp)
		})
		if _, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: "db"}); err == nil {
			t.Errorf("%s: the removal succeeded, want an error", tt.name)
		}
		if got := w.Snapshot().VolumeByName("db").GetRemoving(); got != tt.removing {
			t.Errorf("%s: the volume is being removed: %v, want %v", tt.name, got, tt.removing)
		}
		create := &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: "db", Node: "dev01", Options: map[string]string{"pin": "true"}}
		if _, err := w.CreateVolume(w.Ctx(), create); err != nil || w.Snapshot().VolumeByName("db").GetRemoving() {
			t.Errorf("%s: after another pin: %v, the volume is %v, want it usable", tt.name, err, w.Snapshot().VolumeByName("db"))
		}
	}
}

// TestAnOperatorChoosesBetweenTheDataOfTwoNodes: after a restore, two nodes have reported a volume db.
func TestAnOperatorChoosesBetweenTheDataOfTwoNodes(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		node string
		want byte // id of the data on the node; an earlier move can have left a copy with the same id
	}{{"dev01", 81}, {"dev02", 82}, {"dev02", 81}} {
		w := volumeWorld(t, swarmtest.NodeVolumes{1: nil, 2: nil, 3: nil})
		w.SetCallNode(func(_ context.Context, _ id.ID, _ dispatchv1.StreamKind, _, resp proto.Message) error {
			resp.(*dispatchv1.CreateVolumeResponse).Volume = &modelv1.NodeVolume{Name: "db", Id: num(tt.want).Bytes()}
			return nil
		})
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{
			Id: num(81).Bytes(), Name: "db", Node: num(1).Bytes(), Used: true, Found: true, AlsoOn: [][]byte{num(2).Bytes()}}}})
		choose := func(node string) error {
			_, err := w.CreateVolume(w.Ctx(), &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: "db", Node: node, Options: map[string]string{"pin": "true"}})
			return err
		}
		if err := choose("dev03"); !errdefs.IsAlreadyExists(err) {
			t.Errorf("a node without the data was chosen: %v", err)
		}
		if err := choose(tt.node); err != nil {
			t.Errorf("choose %s: %v", tt.node, err)
		}
		if v := w.Snapshot().VolumeByName("db"); swarmtest.ID(v.GetId()) != num(tt.want) || display.NodeName(w.Snapshot().Node(swarmtest.ID(v.GetNode()))) != tt.node || v.GetFound() || len(v.GetAlsoOn()) > 0 {
			t.Errorf("after the choice of %s: volume %v, want %s", tt.node, v, num(tt.want))
		}
	}
}

// TestToUnpinAVolumeGivesUpItsDataAfterARestoreToo: services that are older than the restore would otherwise wait for it.
func TestToUnpinAVolumeGivesUpItsDataAfterARestoreToo(t *testing.T) {
	t.Parallel()
	w := volumeWorld(t, swarmtest.NodeVolumes{1: nil})
	w.Create(pinnedService("old", "db"))
	w.Create(pinnedService("other", "log"))
	w.Restore()
	w.Create(pinnedService("new", "db"))
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(90).Bytes(), Name: "db", Node: num(2).Bytes(), Used: true}}})
	if _, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: newRequestID(), Ref: "db"}); err != nil {
		t.Fatal(err)
	}
	restored := w.Snapshot().Cluster().GetHistoryIndex()
	for name, want := range map[string]map[string]uint64{"old": {"db": restored}, "other": nil, "new": nil} {
		if got := w.View(name).GetService().GetReleasedVolumes(); !maps.Equal(got, want) {
			t.Errorf("service %s can start with empty volumes %v, want %v", name, got, want)
		}
	}
}

func TestVolumesOfNodesWithOneNameAreListedByTheirIDs(t *testing.T) {
	t.Parallel()
	volume := &modelv1.NodeVolume{Name: "data"}
	_, err := volumes.SingleVolume("data", []*controlv1.VolumeView{{Volume: volume, Node: num(2).Bytes(), NodeName: "dev03"}, {Volume: volume, Node: num(3).Bytes(), NodeName: "dev03"}}, nil)
	swarmtest.New(t).WantRefusal(err, errdefs.IsInvalidArgument, "ambiguous", num(2).String()+"/data, "+num(3).String()+"/data")
}

// TestANodeWithARefusedAgentCanStillHaveVolumes: if it counted as a node without volumes, a service could start without its data.
func TestANodeWithARefusedAgentCanStillHaveVolumes(t *testing.T) {
	t.Parallel()
	w := volumeWorld(t, swarmtest.NodeVolumes{1: nil})
	for n, level := range map[byte]uint32{2: featurelevel.Floor - 1, 3: 0} { // dev03 has just joined
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: num(n).Bytes(), Description: &modelv1.NodeDescription{FeatureLevel: level},
		}}})
	}
	resp, err := w.ListVolumes(w.Ctx(), &controlv1.ListVolumesRequest{})
	if got := resp.GetWarnings(); err != nil || len(got) != 1 || !strings.Contains(got[0], "dev02") {
		t.Errorf("got %v and the warnings %q, want one about dev02", err, got)
	}
}
