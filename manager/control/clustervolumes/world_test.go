package clustervolumes_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/control/controltest"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// world is a swarm with the manager dev01 and the workers dev02 and dev03. The services disks and disks-api
// run the driver csi.test. The test plays the driver and the agents.
type world struct {
	*controltest.World
	// failing is the call that the controller refuses.
	failing clustervolume.Action
	// edit changes the reports of the nodes.
	edit func(*modelv1.NodeDescription)
	// beforeCommit runs once, between the checks of the next change and its commit.
	beforeCommit func()
}

// These are parts of requests.
const (
	multi      = "access {scope: SCOPE_MULTI}"
	exclusive  = "spec {exclusive: true}"
	global     = "spec {global {}}"
	two        = "spec {replicated {replicas: 2}}"
	startFirst = "spec {update {order: UPDATE_ORDER_START_FIRST}}"
	private    = `networks {ref: "isolated"} template {container {userns: USERNS_PRIVATE}}`
	onWorker   = `template {placement {constraints: "node.role==worker"}}`
)

func container(format string, args ...any) string {
	return "template {container {" + fmt.Sprintf(format, args...) + "}}"
}

func mount(kind, source, more string) string {
	return container(`mounts {type: MOUNT_TYPE_%s source: %q target: "/data" %s}`, kind, source, more)
}

func writes(volume string) string { return mount("CLUSTER", volume, "") }
func reads(volume string) string  { return mount("CLUSTER", volume, "read_only: true") }

func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{World: controltest.NewWorld(t, 1)}
		w.DB = store.NewDB(w.Store, w)
		w.SetCallNode(swarmtest.NodeVolumes{1: nil, 2: nil, 3: nil}.Call)
		for n := byte(1); n <= 3; n++ {
			if n > 1 {
				w.Node(n, modelv1.Role_ROLE_WORKER)
			}
			w.write(func(tx *store.Tx) error { return tx.SetNodeNumber(swarmtest.Num(n), uint32(n)) })
		}
		w.must(w.service("disks", global, container(`csi_node: "csi.test"`)))
		w.must(w.service("disks-api", container(`csi_controller: "csi.test"`), `template {placement {constraints: "node.role==manager"}}`))
		w.report()
		w.Settle(nil)
		test(w)
	})
}

func (w *world) Propose(ctx context.Context, tx []byte) (uint64, error) {
	if run := w.beforeCommit; run != nil {
		w.beforeCommit = nil
		run()
	}
	return w.Raft.Propose(ctx, tx)
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) refused(err error, text, hint string) {
	w.Helper()
	w.WantRefusal(err, errdefs.IsFailedPrecondition, text, hint)
}

func (w *world) write(fn func(*store.Tx) error) {
	w.Helper()
	_, err := w.DB.Update(w.Ctx(), nil, fn)
	w.must(err)
}

// merge adds parts in the text format to m.
func (w *world) merge(m proto.Message, parts ...string) {
	w.Helper()
	for _, text := range parts {
		part := m.ProtoReflect().New().Interface()
		w.must(prototext.Unmarshal([]byte(text), part))
		proto.Merge(m, part)
	}
}

// call calls a method with a request that has the parts and, unless they set it, a new id.
func call[Q, A any](w *world, method func(context.Context, *Q) (A, error), parts ...string) (A, error) {
	w.Helper()
	req := new(Q)
	m := any(req).(proto.Message).ProtoReflect()
	if f := m.Descriptor().Fields().ByName("request_id"); f != nil {
		m.Set(f, protoreflect.ValueOfBytes(swarmtest.NewRequestID()))
	}
	w.merge(m.Interface(), parts...)
	return method(w.Ctx(), req)
}

// try is call without the answer.
func try[Q, A any](w *world, method func(context.Context, *Q) (A, error), parts ...string) error {
	w.Helper()
	_, err := call(w, method, parts...)
	return err
}

// get is call for a request that must succeed.
func get[Q, A any](w *world, method func(context.Context, *Q) (A, error), parts ...string) A {
	w.Helper()
	answer, err := call(w, method, parts...)
	w.must(err)
	return answer
}

func ref(name string) string { return fmt.Sprintf("ref: %q", name) }

func (w *world) service(name string, parts ...string) error {
	return try(w, w.API.CreateService, append([]string{fmt.Sprintf(`spec {name: %q}`, name), container(`image: "alpine"`)}, parts...)...)
}

func (w *world) change(service string, parts ...string) error {
	return w.Update(service, func(r *controlv1.UpdateServiceRequest) { w.merge(r, parts...) })
}

func (w *world) volume(name, settings string) error {
	return try(w, w.CreateClusterVolume, fmt.Sprintf(`spec {name: %q driver: "csi.test"}`, name), "spec {"+settings+"}")
}

func (w *world) view(name string) *controlv1.ClusterVolumeView {
	w.Helper()
	return get(w, w.API.GetClusterVolume, ref(name)).GetVolume()
}

// database runs the service db with the volume data on dev02.
func (w *world) database() {
	w.Helper()
	w.must(w.volume("data", "required_bytes: 100"))
	w.must(w.service("db", writes("data"), onWorker))
	w.run()
	w.wantView("data", "attached on dev02 [db.1]")
}

// asTeam creates the team shop, and lets w.API serve its users.
func (w *world) asTeam() {
	get(w, w.CreateTeam, `spec {name: "shop"}`)
	s, err := w.ForTeams(w.Ctx(), []string{"shop"}, false)
	w.must(err)
	w.API = s.(controlv1.ControlServer)
}

func (w *world) lose(n byte) {
	w.MarkDown(n, w.Snapshot().Now().UnixNano())
	w.Pass(3 * time.Minute)
	w.run()
}

// run lets the swarm work for 20 seconds.
func (w *world) run() {
	for range 10 {
		w.report()
		w.Settle(w.taskStatus)
		for v := range w.Snapshot().ClusterVolumes() {
			w.advance(swarmtest.ID(v.GetId()))
		}
		w.Pass(2 * time.Second)
	}
}

func (w *world) advance(x id.ID) {
	w.write(func(tx *store.Tx) error { return clustervolume.Advance(tx, x, id.New) })
	if len(clustervolume.Controllers(w.Snapshot(), "csi.test")) == 0 {
		return
	}
	for _, c := range clustervolume.Next(w.Snapshot(), w.Snapshot().ClusterVolume(x), id.New).Calls {
		w.write(func(tx *store.Tx) error {
			if c.Action == w.failing {
				return clustervolume.RecordFault(tx, x, "no pool")
			}
			return clustervolume.Record(tx, c, clustervolume.Result{Handle: "nas/" + c.Volume.GetSpec().GetName(), Context: c.Volume.GetSpec().GetOptions()})
		})
	}
}

func (w *world) taskStatus(t *store.Task) *modelv1.TaskStatus {
	for _, x := range t.ClusterVolumes {
		if r := volumespec.NodeReport(w.Snapshot().Node(t.Node).GetDescription(), x.Bytes()); !t.Held() && (!r.GetMounted() || r.GetFault() != "") {
			return &modelv1.TaskStatus{State: taskstate.Preparing}
		}
	}
	return &modelv1.TaskStatus{State: taskstate.Running}
}

// report lets each node that is not down apply its attachments.
func (w *world) report() {
	snap := w.Snapshot()
	for n := range snap.Nodes() {
		name := n.GetDescription().GetHostname()
		d := &modelv1.NodeDescription{Hostname: name, FeatureLevel: featurelevel.Floor, WireguardKey: n.GetId(), History: snap.Cluster().GetHistory(),
			Resources: &modelv1.Resources{NanoCpus: 4e9, MemoryBytes: 8 << 30}, CsiNodes: []*modelv1.CSINode{{Driver: "csi.test", NodeId: name}}}
		for v := range snap.ClusterVolumesByNode(swarmtest.ID(n.GetId())) {
			a := volumespec.AttachmentTo(v, n.GetId())
			d.ClusterVolumes = append(d.ClusterVolumes,
				&modelv1.ClusterVolumeReport{Volume: v.GetId(), Attachment: a.GetId(), State: a.GetState(), Mounted: a.GetState() == volumespec.Attached})
		}
		if w.edit != nil {
			w.edit(d)
		}
		if !clustervolume.IsLost(n) {
			w.write(func(tx *store.Tx) error { return tx.NodeSeen(&logv1.NodeObservation{Node: n.GetId(), Description: d}) })
		}
	}
}

// busyMounts is an edit with which nodes can neither complete nor end a mount.
func busyMounts(d *modelv1.NodeDescription) {
	for _, r := range d.GetClusterVolumes() {
		if r.GetState() != volumespec.Attaching {
			r.Mounted, r.Fault = true, "device is busy"
		}
	}
}

func (w *world) wantView(name, want string) {
	w.Helper()
	v := w.view(name)
	got := v.GetState()
	for _, h := range v.GetHolders() {
		if got += fmt.Sprintf(" on %s %v", h.GetNodeName(), h.GetTasks()); h.GetLost() {
			got += " lost"
		}
	}
	if got != want {
		w.Fatalf("volume %s: got %q (%s), want %q", name, got, v.GetObstacle(), want)
	}
}

// wantExplained checks that the explanation of an object has the lines once.
func (w *world) wantExplained(object string, lines ...string) {
	w.Helper()
	if got, want := w.FormatAnswer(object), strings.Join(lines, "\n  "); strings.Count(got, want) != 1 {
		w.Errorf("explain %s: got\n%s\nwant once\n%s", object, got, want)
	}
}
