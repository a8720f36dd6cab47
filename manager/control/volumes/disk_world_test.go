package volumes_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A diskWorld has the real admission and planner, and three nodes that keep and report their volumes as agents do.
// It fails the test if two tasks of one program write a pinned volume.
type diskWorld struct {
	*world
	disks map[byte]map[string]*modelv1.NodeVolume
	off   map[byte]bool
	// noReplica has the copies that only readers and global tasks have had.
	noReplica map[*modelv1.NodeVolume]bool
	// onStart, if set, is called for each volume of a task that starts.
	onStart func(t *store.Task, volume string)
}

func inDiskWorld(t *testing.T, level uint32, test func(w *diskWorld)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &diskWorld{world: newWorld(t, 1), disks: map[byte]map[string]*modelv1.NodeVolume{1: {}, 2: {}, 3: {}}, off: map[byte]bool{}, noReplica: map[*modelv1.NodeVolume]bool{}}
		w.Node(2, modelv1.Role_ROLE_WORKER)
		w.Node(3, modelv1.Role_ROLE_WORKER)
		w.SetCallNode(w.call)
		w.raise(level)
		test(w)
	})
}

func (w *diskWorld) raise(level uint32) {
	w.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: level}}})
	for n := range byte(3) {
		w.describe(n + 1)
	}
}

func (w *diskWorld) describe(n byte) {
	if w.off[n] {
		return
	}
	d := &modelv1.NodeDescription{Hostname: fmt.Sprintf("dev%02d", n), FeatureLevel: featurelevel.Seventh, WireguardKey: []byte{n},
		Resources: &modelv1.Resources{NanoCpus: 1e9, MemoryBytes: 1 << 30}, Volumes: map[string][]byte{}, UnpinnedVolumes: map[string]string{}}
	for name, v := range w.disks[n] {
		if len(v.GetId()) > 0 {
			d.Volumes[name] = v.GetId()
		} else if w.Snapshot().FeatureLevel() >= featurelevel.Seventh && !w.noReplica[v] {
			d.UnpinnedVolumes[name] = v.GetOptions()["type"]
		}
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(n).Bytes(), Description: d}}})
}

// open creates a volume on node n if it is missing, and gives it the id of its pin.
func (w *diskWorld) open(n byte, name string, pin []byte, options map[string]string) *modelv1.NodeVolume {
	if w.disks[n][name] == nil {
		w.disks[n][name] = &modelv1.NodeVolume{Name: name, Options: options}
	}
	if v := w.disks[n][name]; len(v.GetId()) == 0 {
		v.Id = pin
	}
	w.describe(n)
	return w.disks[n][name]
}

func (w *diskWorld) call(_ context.Context, node id.ID, _ dispatchv1.StreamKind, req, resp proto.Message) error {
	if w.off[node[15]] {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "node dev%02d is down: no heartbeat", node[15])
	}
	switch req := req.(type) {
	case *dispatchv1.ListVolumesRequest:
		for _, name := range slices.Sorted(maps.Keys(w.disks[node[15]])) {
			if list := resp.(*dispatchv1.ListVolumesResponse); len(req.GetNames()) == 0 || slices.Contains(req.GetNames(), name) {
				list.Volumes = append(list.Volumes, proto.CloneOf(w.disks[node[15]][name]))
			}
		}
	case *dispatchv1.CreateVolumeRequest:
		resp.(*dispatchv1.CreateVolumeResponse).Volume = proto.CloneOf(w.open(node[15], req.GetName(), req.GetId(), req.GetOptions()))
	}
	return nil
}

// volumesOf returns the mounts of a task, by the name of the volume.
func volumesOf(snap *store.Snapshot, t *store.Task) map[string]*modelv1.Mount {
	mounts := make(map[string]*modelv1.Mount)
	for _, m := range snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts() {
		if name, err := placeholder.VolumeNameOn(m, snap.Service(t.Service), t.Slot, snap.Node(t.Node)); err == nil {
			mounts[name] = m
		}
	}
	return mounts
}

func (w *diskWorld) start(t *store.Task) {
	snap := w.Snapshot()
	program := func(t *store.Task) string {
		return strings.Join(snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetArgs(), " ")
	}
	for name, m := range volumesOf(snap, t) {
		var pin []byte
		if v := snap.VolumeByName(name); v != nil && slices.Contains(t.Volumes, id.ID(v.GetId())) {
			pin = v.GetId()
		}
		isNew := w.disks[t.Node[15]][name] == nil
		v := w.open(t.Node[15], name, pin, volumespec.DriverOptions(m))
		w.noReplica[v] = (isNew || w.noReplica[v]) && (t.Slot == 0 || m.GetReadOnly())
		w.describe(t.Node[15])
		for other := range snap.TasksByNode(t.Node) {
			isSecond := other.Observed == taskstate.Running && volumesOf(snap, other)[name] != nil && program(other) == program(t)
			if isSecond && pin != nil && !m.GetReadOnly() && !volumespec.AllowsWriters(m) {
				w.Errorf("task %s starts beside %s, which writes volume %s", display.TaskName(snap, t), display.TaskName(snap, other), name)
			}
		}
		if w.onStart != nil {
			w.onStart(t, name)
		}
	}
}

// run lets the leader and the nodes work for some minutes.
func (w *diskWorld) run() {
	w.Helper()
	for range 4 {
		if err := w.KeepVolumes(w.Ctx()); err != nil {
			w.Fatal(err)
		}
		w.Settle(func(t *store.Task) *modelv1.TaskStatus {
			if t.Desired > taskstate.Running { // it ignores its stop
				return &modelv1.TaskStatus{State: t.Observed}
			}
			if !t.Held() && t.Observed < taskstate.Running {
				w.start(t)
			}
			return &modelv1.TaskStatus{State: taskstate.Running}
		})
		w.Pass(2 * time.Minute)
	}
}

func (w *diskWorld) powerOff(n byte) {
	w.off[n] = true
	w.MarkDown(n, w.Snapshot().Now().UnixNano())
}

// powerOn boots a host, whose containers have ended.
func (w *diskWorld) powerOn(n byte) {
	if !w.off[n] {
		return
	}
	delete(w.off, n)
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: num(n).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY}}}})
	w.describe(n)
	w.crashOn(n)
}

func (w *diskWorld) crashOn(n byte) {
	for t := range w.Snapshot().TasksByNode(num(n)) {
		if t.Observed == taskstate.Running && !w.off[n] {
			w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: t.ID.Bytes(), Node: t.Node.Bytes(),
				Status: &modelv1.TaskStatus{State: taskstate.Failed, ExitCode: new(int32(137))}}}})
		}
	}
}

// service returns the request for a service whose program is its name without digits. Each setting is one of: a volume
// as "SOURCE[,ro][,OPTION=VALUE…]", a constraint, "global", "job", "start-first" and "port".
func service(name string, replicas uint64, settings ...string) *controlv1.CreateServiceRequest {
	req := plainService("", replicas)
	req.Spec.Name, req.Template.Container.Mounts, req.Template.Container.Args = name, nil, []string{strings.TrimRight(name, "0123456789")}
	for _, s := range settings {
		switch {
		case s == "global":
			req.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		case s == "job":
			req.Spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 3, MaxConcurrent: replicas}}
		case s == "start-first":
			req.Spec.Update = &modelv1.UpdateConfig{Order: modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST, Parallelism: 1}
		case s == "port":
			req.Template.HostPorts = []*modelv1.PublishedPort{{Published: 8080, Target: 80}}
		case strings.HasPrefix(s, "node."):
			req.Template.Placement.Constraints = append(req.Template.Placement.Constraints, s)
		default:
			req.Template.Container.Mounts = append(req.Template.Container.Mounts, mountOf(s, len(req.GetTemplate().GetContainer().GetMounts())))
		}
	}
	return req
}

func mountOf(text string, index int) *modelv1.Mount {
	parts := strings.Split(text, ",")
	m := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: parts[0], Target: fmt.Sprint("/data", index), VolumeOptions: map[string]string{}}
	for _, part := range parts[1:] {
		switch key, value, _ := strings.Cut(part, "="); key {
		case "ro":
			m.ReadOnly = true
		case "subpath":
			m.VolumeSubpath = value
		default:
			m.VolumeOptions[key] = value
		}
	}
	return m
}

// deploy creates the services in their order as "ctl stack deploy" does, and lets each one start before the next.
func (w *diskWorld) deploy(all ...*controlv1.CreateServiceRequest) {
	w.Helper()
	stack, trial := &controlv1.StackContext{}, &controlv1.TryChangesRequest{}
	for _, req := range all {
		stack.Services, req.Stack = append(stack.Services, &controlv1.PlannedService{Spec: req.GetSpec(), Template: req.GetTemplate()}), stack
		trial.Changes = append(trial.Changes, &controlv1.TrialChange{Request: &controlv1.TrialChange_CreateService{CreateService: req}})
	}
	if resp, err := w.TryChanges(w.Ctx(), trial); err != nil || len(resp.GetRefusals()) > 0 {
		w.Fatalf("the dry run has returned %v, %v", resp, err)
	}
	for _, req := range all {
		w.Create(req)
		w.run()
	}
}

func (w *diskWorld) try(req *controlv1.CreateServiceRequest) error {
	_, err := w.CreateService(w.Ctx(), req)
	return err
}

func (w *diskWorld) remove(name string) {
	w.Helper()
	if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: name}); err != nil {
		w.Fatal(err)
	}
}

func (w *diskWorld) edit(name string, change func(*controlv1.UpdateServiceRequest)) {
	w.Helper()
	if err := w.Update(name, change); err != nil {
		w.Fatal(err)
	}
	w.run()
}

func scaleTo(replicas uint64) func(*controlv1.UpdateServiceRequest) {
	return func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = replicas }
}

func remount(text string) func(*controlv1.UpdateServiceRequest) {
	return func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts[0] = mountOf(text, 0) }
}

func force(req *controlv1.UpdateServiceRequest) { req.Template.Force++ }

// places returns the numbers of the ready nodes on which the tasks of a service run, by slot.
func (w *diskWorld) places(name string) (nodes string) {
	for t := range w.Snapshot().TasksByService(id.ID(w.View(name).GetService().GetId())) {
		if t.Observed == taskstate.Running && !w.off[t.Node[15]] {
			nodes += fmt.Sprint(t.Node[15])
		}
	}
	return nodes
}

func (w *diskWorld) wantPlaces(name, want string) {
	w.Helper()
	if w.run(); w.places(name) != want {
		w.Errorf("service %s runs on the nodes %q, want %q", name, w.places(name), want)
	}
}

// wantPins checks all pins, as in "a:1 b:3".
func (w *diskWorld) wantPins(want string) {
	w.Helper()
	var pins []string
	for v := range w.Snapshot().Volumes() {
		pins = append(pins, fmt.Sprint(v.GetName(), ":", v.GetNode()[15]))
	}
	if slices.Sort(pins); strings.Join(pins, " ") != want {
		w.Errorf("the pins are %q, want %q", pins, want)
	}
}

// createOn creates a service while only node n gets tasks.
func (w *diskWorld) createOn(n byte, req *controlv1.CreateServiceRequest) {
	w.Helper()
	others := func(a modelv1.Availability) {
		for other := range w.disks {
			if other != n {
				w.SetAvailability(fmt.Sprintf("dev%02d", other), a)
			}
		}
	}
	others(modelv1.Availability_AVAILABILITY_PAUSE)
	w.Create(req)
	w.run()
	others(modelv1.Availability_AVAILABILITY_ACTIVE)
}
