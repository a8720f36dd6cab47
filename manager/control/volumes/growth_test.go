package volumes_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A layout states how the services of a largeSwarm mount their pinned volumes.
type layout struct {
	name string
	// source and volume are the source of the mount and the name of the volume. In both, "#" stands for the number of the volume.
	source, volume string
	// follows omits the option pin, and oneService gives all volumes to the slots of one service.
	follows, oneService, silentNodes bool
	// sharedCommand gives each backup job a second volume, and one command for both.
	sharedCommand bool
}

var layouts = []layout{
	{name: "plain", source: "s#-data", volume: "s#-data"},
	{name: "silent nodes", source: "s#-data", volume: "s#-data", silentNodes: true},
	{name: "service in the name", source: "{{.Service.Name}}-data", volume: "s#-data"},
	{name: "slot first, without the option", source: "{{.Task.Slot}}-s#", volume: "1-s#", follows: true},
	{name: "slots of one service", source: "db-{{.Task.Slot}}", volume: "db-#", oneService: true},
	{name: "jobs with one command for two volumes", source: "s#-data", volume: "s#-data", sharedCommand: true},
}

// A largeSwarm has ten nodes and many pinned volumes. For each of them it has a task, a backup job, an old copy with an ended
// task on another node, and a volume that no service uses. It does not build on world, because benchmarks use it too.
type largeSwarm struct {
	testing.TB
	*volumes.Server
	layout
	size  int
	db    *store.DB
	log   *storetest.Log
	nodes swarmtest.NodeVolumes
}

const largeSwarmNodes = 10

func newLargeSwarm(tb testing.TB, l layout, size int) *largeSwarm {
	s := &largeSwarm{TB: tb, layout: l, size: size, nodes: swarmtest.NodeVolumes{}}
	_, s.db, s.log = storetest.New()
	s.Server = volumes.New(volumes.Config{Self: num(1), DB: s.db, CallNode: s.call,
		RecordUse: func(context.Context, rpc.Caller, *logv1.AuditEvent) error { return nil }})
	s.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: num(200).Bytes(), Spec: &modelv1.ClusterSpec{Name: "default"}}}})
	s.do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Seventh}}})
	for n := byte(1); n <= largeSwarmNodes; n++ {
		s.do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{
			Id: num(n).Bytes(), Role: modelv1.Role_ROLE_WORKER, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED,
			Spec:        &modelv1.NodeSpec{Role: modelv1.Role_ROLE_WORKER, Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
			Description: &modelv1.NodeDescription{Hostname: fmt.Sprint("dev", n), FeatureLevel: featurelevel.Floor},
			Status:      &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
		}}})
	}
	var service id.ID
	for i := 1; i <= size; i++ {
		slot, replicas := 1, 1
		if l.oneService {
			slot, replicas = i, size
		}
		if slot == 1 {
			service = s.addService(i, replicas)
		}
		s.addVolume(i, service, uint64(slot))
	}
	return s
}

func (s *largeSwarm) do(ops ...*logv1.Operation) {
	s.Helper()
	if err := s.log.Do(ops...); err != nil {
		s.Fatal(err)
	}
}

func numbered(text string, i int) string { return strings.ReplaceAll(text, "#", strconv.Itoa(i)) }

func (s *largeSwarm) put(req *controlv1.CreateServiceRequest) id.ID {
	x := id.New()
	s.do(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: x.Bytes(), Number: 1, Template: req.GetTemplate()}}},
		&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: x.Bytes(), Spec: req.GetSpec(), Current: 1, Target: 1, LastRevision: 1}}})
	return x
}

func (s *largeSwarm) addService(i, replicas int) id.ID {
	req := pinnedService(numbered("s#", i), numbered(s.source, i))
	req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: uint64(replicas)}}
	if s.follows {
		req.Template.Container.Mounts[0].VolumeOptions = nil
	}
	return s.put(req)
}

func (s *largeSwarm) addVolume(i int, service id.ID, slot uint64) {
	name, data := numbered(s.volume, i), id.New()
	node, former := byte(i%largeSwarmNodes+1), byte((i+1)%largeSwarmNodes+1)
	ended := &modelv1.Task{Id: id.New().Bytes(), Service: service.Bytes(), Revision: 1, Slot: slot, Node: num(former).Bytes(), Desired: taskstate.Running}
	s.do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: ended}},
		&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: ended.GetId(), Node: ended.GetNode(), Status: &modelv1.TaskStatus{State: taskstate.Failed}}}})
	s.do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: data.Bytes(), Name: name, Node: num(node).Bytes(), Used: true}}})
	task := &modelv1.Task{Id: id.New().Bytes(), Service: service.Bytes(), Revision: 1, Slot: slot, Node: num(node).Bytes(), Desired: taskstate.Running, Volumes: [][]byte{data.Bytes()}}
	s.do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: task}})
	s.nodes[former] = append(s.nodes[former], &modelv1.NodeVolume{Name: name, Tasks: [][]byte{ended.GetId()}})
	s.nodes[node] = append(s.nodes[node], &modelv1.NodeVolume{Name: name, Id: data.Bytes(), Tasks: [][]byte{task.GetId()}}, &modelv1.NodeVolume{Name: numbered("unused#", i)})

	job := swarmtest.Backup(nil)
	job.Spec.Name = numbered("backup#", i)
	job.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: name, Target: "/data", ReadOnly: true,
		VolumeSnapshot: &modelv1.VolumeSnapshot{Method: volumespec.SnapshotFreeze}}}
	if c := job.GetTemplate().GetContainer(); s.sharedCommand {
		c.Image, c.Args, c.Mounts = backupspec.Image, []string{"save", "--repository=s3:a.test/ops"}, nil
		for _, source := range []string{name, name + "-wal"} {
			c.Mounts = append(c.Mounts, &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: source, Target: "/data/" + source, ReadOnly: true,
				VolumeSnapshot: &modelv1.VolumeSnapshot{Method: volumespec.SnapshotCommand, Command: []string{"dump"}}})
		}
	}
	s.put(job)
}

// call answers as the nodes do, but keeps removed volumes, so that a prune can be repeated.
func (s *largeSwarm) call(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
	switch {
	case s.silentNodes && node != num(1):
		return errdefs.ErrUnavailable
	case kind == dispatchv1.StreamKind_STREAM_KIND_REMOVE_VOLUME:
		return nil
	}
	return s.nodes.Call(ctx, node, kind, req, resp)
}

// list makes the request of "ctl volume ls", of Docker's API and of the web UI, and returns the unused volumes.
func (s *largeSwarm) list() (unused []*controlv1.VolumeView) {
	resp, err := s.ListVolumes(s.Context(), &controlv1.ListVolumesRequest{})
	complete := 0
	for _, v := range resp.GetVolumes() {
		if len(v.GetServices()) == 0 {
			unused = append(unused, v)
		} else if v.GetPinned() && len(v.GetServices()) == 2 && v.GetBackup() != nil {
			complete++
		}
	}
	if err != nil || complete != s.size {
		s.Fatalf("got %d pinned volumes with their service and their backup job, %v; want %d", complete, err, s.size)
	}
	return unused
}

func (s *largeSwarm) prune() {
	ctx, unused := rpc.WithCaller(s.Context(), rpc.Caller{Kind: rpc.User, User: "uid:0"}), s.list()
	if len(unused) < s.size/largeSwarmNodes {
		s.Fatalf("got %d unused volumes, want at least those of one node", len(unused))
	}
	for _, v := range unused {
		ref := swarmtest.ID(v.GetNode()).String() + "/" + v.GetVolume().GetName()
		if _, err := s.RemoveVolume(ctx, &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: ref}); err != nil {
			s.Fatal(err)
		}
	}
}

func (s *largeSwarm) listForTeam() {
	if found, _ := s.NodeVolumes(s.Context(), s.db.Snapshot()); len(found) < s.size {
		s.Fatalf("got %d volumes, want at least %d", len(found), s.size)
	}
}

func (s *largeSwarm) inspect() {
	resp, err := s.GetVolume(s.Context(), &controlv1.GetVolumeRequest{Ref: numbered(s.volume, s.size)})
	if err != nil || len(resp.GetVolume().GetServices()) != 2 {
		s.Fatalf("got %v, %v; want a volume with its service and its backup job", resp, err)
	}
}

// admit decides about the volume of a new service, and checks its writers.
func (s *largeSwarm) admit() {
	req := service("new", 1, "fresh")
	svc := &modelv1.Service{Id: id.New().Bytes(), Spec: req.GetSpec(), Current: 1, Target: 1, LastRevision: 1}
	_, err := s.db.Snapshot().Try(func(tx *store.Tx) error {
		return errors.Join(
			volumes.PrepareMounts(tx, volumes.ServiceChange{Service: svc, Spec: req.GetSpec(), Next: req.GetTemplate()}),
			tx.PutRevision(&modelv1.Revision{Service: svc.GetId(), Number: 1, Template: req.GetTemplate()}), tx.PutService(svc),
			volumes.CheckWriters(tx, swarmtest.ID(svc.GetId()), nil))
	})
	if err != nil || !svc.GetDefaultPins()["fresh"] {
		s.Fatalf("got %v and the pins %v, want a default pin", err, svc.GetDefaultPins())
	}
}

var volumeRequests = []struct {
	name string
	make func(*largeSwarm)
}{
	{"ls", func(s *largeSwarm) { s.list() }},
	{"prune", (*largeSwarm).prune},
	{"new team", (*largeSwarm).listForTeam},
	{"inspect", (*largeSwarm).inspect},
	{"new service", (*largeSwarm).admit},
}

// It is not parallel, because it counts allocations.
func TestTenTimesTheVolumesCostAtMostTwelveTimesTheAllocations(t *testing.T) {
	for _, l := range layouts {
		small, large := newLargeSwarm(t, l, 20), newLargeSwarm(t, l, 200)
		for _, request := range volumeRequests {
			few, many := testing.AllocsPerRun(1, func() { request.make(small) }), testing.AllocsPerRun(1, func() { request.make(large) })
			if many > 12*few {
				t.Errorf("%s, %s: %.0f allocations for 20 volumes and %.0f for 200, want at most 12 times as many", l.name, request.name, few, many)
			}
		}
	}
}

// It is not parallel, because it counts allocations.
func TestTheAdmissionOfAVolumeDoesNotReadTheServicesOfOtherVolumes(t *testing.T) {
	small, large := newLargeSwarm(t, layouts[0], 20), newLargeSwarm(t, layouts[0], 200)
	if few, many := testing.AllocsPerRun(3, small.admit), testing.AllocsPerRun(3, large.admit); many > 1.5*few {
		t.Errorf("%.0f allocations beside 20 volumes and %.0f beside 200, want at most 1.5 times as many", few, many)
	}
}

// BenchmarkVolumeRequests measures what the requests for volumes cost a manager.
func BenchmarkVolumeRequests(b *testing.B) {
	for _, l := range layouts {
		for _, size := range []int{100, 1000} {
			for _, request := range volumeRequests {
				b.Run(fmt.Sprintf("%s/%d/%s", l.name, size, request.name), func(b *testing.B) {
					s := newLargeSwarm(b, l, size)
					b.ReportAllocs()
					for b.Loop() {
						request.make(s)
					}
				})
			}
		}
	}
}
