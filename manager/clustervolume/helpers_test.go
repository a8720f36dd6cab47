package clustervolume

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const driverName = "disks.example.com"

// The nodes a and b have node plugins with these names. The controller runs on c.
var a, b, c = id.ID{'a'}, id.ID{'b'}, id.ID{'c'}

// A swarm is a store in which a test takes the parts of the scheduler, the agents and the operator.
type swarm struct {
	*store.DB
	t   *testing.T
	log *storetest.Log
	// data is a volume, which the exclusive service db and the service web mount.
	data, db, web, controller id.ID
}

func newSwarm(t *testing.T, options ...func(*modelv1.ClusterVolume)) *swarm {
	s := &swarm{t: t}
	_, s.DB, s.log = storetest.New()
	s.write(func(tx *store.Tx) error {
		return tx.PutCluster(&modelv1.Cluster{Id: id.New().Bytes(), History: id.New().Bytes(), FeatureLevel: featurelevel.Floor})
	})
	for _, node := range []id.ID{a, b, c} {
		d := &modelv1.NodeDescription{FeatureLevel: featurelevel.Floor}
		if name := string(node[:1]); node != c {
			d.CsiNodes = []*modelv1.CSINode{{Driver: driverName, NodeId: name, Topology: map[string]string{"zone": name}}}
		}
		s.write(func(tx *store.Tx) error { return tx.PutNode(&modelv1.Node{Id: node.Bytes(), Description: d}) })
		s.setStatus(node, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	}
	user := &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_CLUSTER, Source: "data"}}}
	onFailure := &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE}
	s.db = s.addService(&modelv1.ServiceSpec{Name: "db", Exclusive: true, Restart: onFailure}, user)
	s.web = s.addService(&modelv1.ServiceSpec{Name: "web"}, user)
	s.controller = s.addService(&modelv1.ServiceSpec{Name: "disks"}, &modelv1.ContainerSpec{CsiController: driverName})
	s.observe(s.place(s.controller, c), taskstate.Running)
	s.data = s.addVolume("data", options...)
	return s
}

func failover(v *modelv1.ClusterVolume) { v.Spec.Failover = true }
func removing(v *modelv1.ClusterVolume) { v.Removing = true }
func larger(v *modelv1.ClusterVolume)   { v.Spec.RequiredBytes = 200 }
func adopted(v *modelv1.ClusterVolume)  { v.Spec.Handle = "old" }
func multi(v *modelv1.ClusterVolume) {
	v.Spec.Access = &modelv1.VolumeAccess{Scope: modelv1.VolumeAccess_SCOPE_MULTI}
}

func (s *swarm) write(fn func(*store.Tx) error) {
	s.t.Helper()
	if _, err := s.Update(s.t.Context(), nil, fn); err != nil {
		s.t.Fatal(err)
	}
}

func (s *swarm) do(op *logv1.Operation) {
	s.t.Helper()
	if err := s.log.Do(op); err != nil {
		s.t.Fatal(err)
	}
}

func (s *swarm) addService(spec *modelv1.ServiceSpec, container *modelv1.ContainerSpec) id.ID {
	x := id.New()
	s.write(func(tx *store.Tx) error { return tx.PutService(&modelv1.Service{Id: x[:], Spec: spec, Target: 1}) })
	s.write(func(tx *store.Tx) error {
		return tx.PutRevision(&modelv1.Revision{Service: x[:], Number: 1, Template: &modelv1.TaskTemplate{Container: container}})
	})
	return x
}

func (s *swarm) addVolume(name string, options ...func(*modelv1.ClusterVolume)) id.ID {
	v := &modelv1.ClusterVolume{Id: id.New().Bytes(), Spec: &modelv1.ClusterVolumeSpec{Name: name, Driver: driverName, RequiredBytes: 100}}
	for _, o := range options {
		o(v)
	}
	s.write(func(tx *store.Tx) error { return tx.PutClusterVolume(v) })
	return id.Of(v.GetId())
}

func (s *swarm) volume() *modelv1.ClusterVolume { return s.Snapshot().ClusterVolume(s.data) }

func (s *swarm) edit(change func(*modelv1.ClusterVolume)) {
	s.write(func(tx *store.Tx) error {
		v := proto.CloneOf(tx.ClusterVolume(s.data))
		change(v)
		return tx.PutClusterVolume(v)
	})
}

func (s *swarm) setSecret(data string) {
	f := &modelv1.File{Id: id.New().Bytes(), Kind: modelv1.FileKind_FILE_KIND_SECRET, Data: []byte(data)}
	s.write(func(tx *store.Tx) error { return tx.PutFile(f) })
	s.edit(func(v *modelv1.ClusterVolume) {
		v.Spec.Secrets = []*modelv1.VolumeSecret{{Key: "token", Secret: f.GetId()}}
	})
}

// place adds a task in a new slot.
func (s *swarm) place(service, node id.ID, options ...func(*modelv1.Task)) id.ID {
	t := &modelv1.Task{
		Id: id.New().Bytes(), Service: service[:], Node: node[:], Revision: 1, Slot: s.Snapshot().Index(),
		Desired: taskstate.Running, Role: modelv1.TaskRole_TASK_ROLE_INCUMBENT,
	}
	if service == s.db || service == s.web {
		t.ClusterVolumes = [][]byte{s.data[:]}
	}
	for _, o := range options {
		o(t)
	}
	s.do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: t}})
	return id.Of(t.GetId())
}

func held(t *modelv1.Task) { t.Role, t.Desired = modelv1.TaskRole_TASK_ROLE_HELD, taskstate.Ready }

func (s *swarm) shutDown(task id.ID) {
	s.do(&logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: task[:], Desired: taskstate.Shutdown}}})
}

func (s *swarm) observe(task id.ID, state taskstate.State) {
	report := &logv1.Report{Task: task[:], Node: s.Snapshot().Task(task).Node.Bytes(), Status: &modelv1.TaskStatus{State: state}}
	s.do(&logv1.Operation{Op: &logv1.Operation_Report{Report: report}})
}

func (s *swarm) end(task id.ID) {
	s.shutDown(task)
	s.observe(task, taskstate.Shutdown)
}

func (s *swarm) setStatus(node id.ID, status *modelv1.NodeStatus) {
	s.write(func(tx *store.Tx) error { return tx.NodeSeen(&logv1.NodeObservation{Node: node[:], Status: status}) })
}

func (s *swarm) lose(node id.ID) {
	s.setStatus(node, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN})
}

// endLease ends the lease of a node, or with zero those of former histories.
func (s *swarm) endLease(node id.ID) {
	op := &logv1.LeaseEnded{Node: node.Bytes(), ClusterVersion: s.Snapshot().Cluster().GetMeta().GetVersion()}
	s.do(&logv1.Operation{Op: &logv1.Operation_LeaseEnded{LeaseEnded: op}})
}

// report lets a node report its attachment in the current state and history, without a mount.
func (s *swarm) report(node id.ID, options ...func(*modelv1.ClusterVolumeReport)) {
	at := volumespec.AttachmentTo(s.volume(), node[:])
	r := &modelv1.ClusterVolumeReport{Volume: s.data[:], Attachment: at.GetId(), State: at.GetState()}
	for _, o := range options {
		o(r)
	}
	d := proto.CloneOf(s.Snapshot().Node(node).GetDescription())
	d.History, d.ClusterVolumes = s.Snapshot().Cluster().GetHistory(), []*modelv1.ClusterVolumeReport{r}
	s.write(func(tx *store.Tx) error { return tx.NodeSeen(&logv1.NodeObservation{Node: node[:], Description: d}) })
}

func mounted(r *modelv1.ClusterVolumeReport)      { r.Mounted = true }
func underOtherID(r *modelv1.ClusterVolumeReport) { r.Attachment = id.New().Bytes() }

func (s *swarm) restore() {
	cluster := proto.CloneOf(s.Snapshot().Cluster())
	cluster.History = id.New().Bytes()
	s.write(func(tx *store.Tx) error { return tx.PutCluster(cluster) })
}

func (s *swarm) wantState(node id.ID, want modelv1.VolumeAttachmentState) {
	s.t.Helper()
	if got := volumespec.AttachmentTo(s.volume(), node[:]).GetState(); got != want {
		s.t.Fatalf("the attachment to %s is %v, want %v: %v", node[:1], got, want, s.volume())
	}
}

func (s *swarm) wantWaits(want ...Cause) {
	s.t.Helper()
	waits := Waits(s.Snapshot(), s.volume())
	if !slices.EqualFunc(waits, want, func(w Wait, cause Cause) bool { return w.Cause == cause }) {
		s.t.Fatalf("the volume waits for %+v, want the causes %v", waits, want)
	}
}
