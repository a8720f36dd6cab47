package dispatch

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/dispatch/clustertest"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// storeWithTasks returns a store with the tasks of one service, spread over the nodes.
func storeWithTasks(b *testing.B, tasks, nodes int) *store.Store {
	s := store.New()
	ops := []*logv1.Operation{
		{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: clustertest.ID(1).Bytes(), Spec: &modelv1.ServiceSpec{Name: "ping"}, Current: 1, Target: 1, LastRevision: 1}}},
		{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: clustertest.ID(1).Bytes(), Number: 1,
			Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}}}}},
	}
	for n := range nodes {
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: clustertest.ID(1000 + n).Bytes(), Spec: &modelv1.NodeSpec{}}}})
	}
	for i := range tasks {
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: clustertest.ID(1_000_000 + i).Bytes(), Service: clustertest.ID(1).Bytes(), Node: clustertest.ID(1000 + i%nodes).Bytes(), Slot: uint64(i + 1), Revision: 1, //nolint:gosec // not negative
			Desired: modelv1.TaskState_TASK_STATE_RUNNING,
		}}})
	}
	if err := s.ApplyProto(1, 1, []*logv1.Transaction{{Units: []*logv1.Unit{{Operations: ops}}}})[0]; err != nil {
		b.Fatal(err)
	}
	return s
}

// BenchmarkDiff finds and encodes the assignments of one node after a hundred new tasks,
// in clusters of 10,000 and 100,000 tasks. The tasks of other nodes must not add to the
// cost.
func BenchmarkDiff(b *testing.B) {
	for name, tasks := range map[string]int{"of10k": 10_000, "of100k": 100_000} {
		b.Run(name, func(b *testing.B) {
			const assigned = 100
			nodes := tasks / assigned
			s := storeWithTasks(b, tasks, nodes)
			snap, node := s.Snapshot(), clustertest.ID(1000)
			var changes []store.Change
			for t := range snap.TasksByNode(node) {
				changes = append(changes, store.Change{Kind: logv1.Kind_KIND_TASK, Key: t.ID.Bytes(), Node: node})
			}
			cache := &templates{}
			b.ReportAllocs()
			for b.Loop() {
				a := newAssignedWork(node, cache).diff(snap, changes)
				if len(a.GetPut()) != assigned {
					b.Fatalf("%d tasks in the assignments, want %d", len(a.GetPut()), assigned)
				}
				if _, err := proto.Marshal(a); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkTemplate sends a template of 512 KiB to a thousand sessions. It is encoded for
// each session, or once for all.
func BenchmarkTemplate(b *testing.B) {
	const sessions = 1000
	s := storeWithTasks(b, 1, 1)
	snap, service := s.Snapshot(), clustertest.ID(1)
	k := objectKey{kind: dispatchv1.ObjectKind_OBJECT_KIND_TEMPLATE, id: service, number: 1}
	rev := &modelv1.Revision{Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}}}
	for i := range 128 {
		rev.Template.Container.Env = append(rev.GetTemplate().GetContainer().GetEnv(), fmt.Sprintf("V%d=%s", i, strings.Repeat("x", 4<<10)))
	}
	send := func(b *testing.B, get func() *dispatchv1.Template) {
		var buffer []byte
		for b.Loop() {
			for range sessions {
				m := &dispatchv1.SessionResponse{Assignments: &dispatchv1.Assignments{Templates: []*dispatchv1.Template{get()}}}
				out, err := proto.MarshalOptions{}.MarshalAppend(buffer[:0], m)
				if err != nil || len(out) < 512<<10 {
					b.Fatalf("%d bytes, %v", len(out), err)
				}
				buffer = out
			}
		}
	}
	b.Run("each", func(b *testing.B) {
		send(b, func() *dispatchv1.Template {
			return &dispatchv1.Template{Service: service.Bytes(), Revision: 1, ServiceName: "ping", Template: rev.GetTemplate()}
		})
	})
	b.Run("once", func(b *testing.B) {
		var cache templates
		send(b, func() *dispatchv1.Template { return cache.get(k, snap.Service(service), rev, nil) })
	})
}
