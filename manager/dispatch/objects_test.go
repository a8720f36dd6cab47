package dispatch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (r *replica) revision(number uint64) {
	r.do(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{
		Service: nodeN(50).Bytes(), Number: number, Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}},
	}}})
}

func (r *replica) taskOf(n byte, revision uint64) {
	r.do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
		Id: nodeN(n).Bytes(), Service: nodeN(50).Bytes(), Revision: revision, Slot: uint64(n), Node: nodeN(1).Bytes(),
		Desired: modelv1.TaskState_TASK_STATE_RUNNING, Status: &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_ASSIGNED},
	}}})
}

func (r *replica) remove(n byte) {
	r.do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: logv1.Kind_KIND_TASK, Key: nodeN(n).Bytes()}}})
}

// TestATemplateIsDroppedAfterItsLastTask also checks that the next task sends the
// template again.
func TestATemplateIsDroppedAfterItsLastTask(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, _ *manager) {
		r.service()
		r.taskOf(10, 1)
		r.taskOf(11, 1)
		first := opening(1)
		a := leader.open(ctx, t, 1, first)
		next := func() *dispatchv1.Assignments {
			t.Helper()
			return a.until("assignments", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments() != nil }).GetAssignments()
		}
		if got := next(); len(got.GetTemplates()) != 1 || got.GetTemplates()[0].GetServiceName() != "ping" ||
			got.GetTemplates()[0].GetTemplate().GetContainer().GetImage() != "alpine" {
			t.Fatalf("first assignments = %v, want one template", got)
		}
		r.remove(10)
		if got := next(); len(got.GetDrop()) != 1 || len(got.GetDropObjects()) != 0 {
			t.Errorf("%v after one of two tasks was removed, want the template kept", got)
		}
		r.remove(11)
		got := next()
		if len(got.GetDropObjects()) != 1 {
			t.Errorf("%v after both tasks were removed", got)
		}
		for _, o := range got.GetDropObjects() {
			if want := (objectKey{dispatchv1.ObjectKind_OBJECT_KIND_TEMPLATE, nodeN(50), 1}).ref(); !proto.Equal(o, want) {
				t.Errorf("%v is dropped, want %v", o, want)
			}
		}
		r.taskOf(12, 1)
		if got := next(); len(got.GetTemplates()) != 1 {
			t.Errorf("%v for another task, want the template again", got)
		}
	})
}

// TestUpdatesLeakNoTasksOrObjects checks that a session with many updates keeps only the
// objects that the node's tasks need, in the manager and in the agent.
func TestUpdatesLeakNoTasksOrObjects(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	r.service()
	watch := r.Watch(store.KeyAssignmentsOfNode(nodeN(1)))
	defer watch.Close()
	w, agent := newAssignedWork(nodeN(1), &templates{}), map[string]bool{}
	watch.Take()
	w.complete(r.Snapshot())
	for n := range byte(100) {
		r.revision(uint64(n) + 2)
		r.taskOf(100+n, uint64(n)+2)
		if n > 0 {
			r.remove(99 + n)
		}
		changes, _ := watch.Take()
		text, err := proto.Marshal(w.diff(r.Snapshot(), changes))
		if err != nil {
			t.Fatal(err)
		}
		a := &dispatchv1.Assignments{}
		if err := proto.Unmarshal(text, a); err != nil {
			t.Fatal(err)
		}
		for _, tpl := range a.GetTemplates() {
			agent[objectKey{dispatchv1.ObjectKind_OBJECT_KIND_TEMPLATE, nodeN(50), tpl.GetRevision()}.ref().String()] = true
		}
		for _, o := range a.GetDropObjects() {
			delete(agent, o.String())
		}
	}
	if len(w.tasks) != 1 || len(w.objects.sent) != 1 || len(w.objects.due)+len(w.objects.idle) != 0 || len(agent) != 1 {
		t.Errorf("after 100 updates of a task: %d tasks and %d objects in the session, %d templates on the agent; want one of each",
			len(w.tasks), len(w.objects.sent), len(agent))
	}
}

// TestAnEncodedTemplateIsSharedAndKeptForSeconds also checks that a template is encoded
// again after a change of its service or its registry credentials.
func TestAnEncodedTemplateIsSharedAndKeptForSeconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var tem templates
		k := objectKey{dispatchv1.ObjectKind_OBJECT_KIND_TEMPLATE, nodeN(50), 1}
		rev := &modelv1.Revision{Template: &modelv1.TaskTemplate{Force: 7}}
		svc := func(name string) *modelv1.Service { return &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: name}} }
		auth := func(password string) *modelv1.RegistryAuth { return &modelv1.RegistryAuth{Password: []byte(password)} }
		plain := tem.get(k, svc("a"), rev, nil)
		if tem.get(k, svc("a"), rev, nil) != plain {
			t.Error("the same template is encoded twice")
		}
		for what, got := range map[string]*dispatchv1.Template{
			"another name": tem.get(k, svc("b"), rev, nil), "credentials": tem.get(k, svc("a"), rev, auth("x")), "other credentials": tem.get(k, svc("a"), rev, auth("y")),
		} {
			text, err := proto.Marshal(got)
			sent := &dispatchv1.Template{}
			if err != nil || proto.Unmarshal(text, sent) != nil || got == plain || sent.GetTemplate().GetForce() != 7 ||
				sent.GetServiceName() == "a" && sent.GetRegistryAuth() == nil {
				t.Errorf("%s: %v is sent", what, sent)
			}
		}
		time.Sleep(encodedAge)
		synctest.Wait()
		if len(tem.encoded) != 0 || tem.bytes != 0 {
			t.Errorf("%d templates of %d bytes are kept after %v", len(tem.encoded), tem.bytes, encodedAge)
		}
	})
}
