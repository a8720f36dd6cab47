package control

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// pausedAt stores that an update of a service is paused, and task x of its target revision in slot 1.
func (w *world) pausedAt(service id.ID, x byte) {
	w.Helper()
	svc := proto.CloneOf(w.snapshot().Service(service))
	svc.Update.State = modelv1.UpdateState_UPDATE_STATE_PAUSED
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}},
		&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: num(x).Bytes(), Service: service.Bytes(), Revision: svc.GetTarget(), Slot: 1, Node: num(1).Bytes(), Desired: taskstate.Running,
		}}})
}

// stopTask stores that a task should stop, and its observed state.
func (w *world) stopTask(x byte, state modelv1.TaskState) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: num(x).Bytes(), Desired: taskstate.Shutdown}}},
		&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
			Task: num(x).Bytes(), Node: num(1).Bytes(), Status: &modelv1.TaskStatus{State: state},
		}}})
}

// TestASecretIsKeptForTasksOfAnOlderRevision checks the removal of a secret that only a task of a
// failed update uses, after another update has failed too. The next task in its slot needs it.
func TestASecretIsKeptForTasksOfAnOlderRevision(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	w.secret("a", "1")
	b := w.secret("b", "2")
	w.secret("c", "3")
	x := w.serviceWith("app", withSecrets("a"))
	w.replaceTemplate(x, withSecrets("b"))
	w.pausedAt(x, 9)
	w.replaceTemplate(x, withSecrets("c"))
	warnings, err := w.removeSecret("b")
	if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], "kept for tasks of service app that have an older revision") {
		t.Errorf("removal: %q, %v, want a warning", warnings, err)
	}
	w.stopTask(9, taskstate.Running)
	w.replaceTemplate(x, withSecrets("c", "a"))
	if f := w.snapshot().File(b); string(f.GetData()) != "2" {
		t.Errorf("secret %v while a task that uses it stops during an update, want its data", f)
	}
	w.stopTask(9, taskstate.Shutdown)
	w.pausedAt(x, 10) // the slot has a later revision now
	w.replaceTemplate(x, withSecrets("c"))
	if f := w.snapshot().File(b); f != nil {
		t.Errorf("secret %v after the end of its last task, want it deleted", f)
	}
}

func TestANetworkOfOldTasksIsNotRemoved(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Network("front")
	req := web()
	x := w.Create(req)
	connect := func(remove, add []string) {
		t.Helper()
		if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) {
			r.NetworksRm, r.NetworksAdd, r.Template = remove, refs(add...), nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	connect(nil, []string{"front"})
	w.pausedAt(x, 9)
	connect([]string{"front"}, nil)
	w.WantRefusal(w.removeNetwork("front"), errdefs.IsFailedPrecondition, "network front is in use by tasks of service web that have an older revision", "ctl service update --force web")
	w.stopTask(9, taskstate.Shutdown)
	if err := w.removeNetwork("front"); err != nil {
		t.Errorf("removal after the end of the task: %v", err)
	}
}

func TestAPortOfOldTasksIsNotFree(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	x := w.Create(publishingOnHosts("web", "8000:8000"))
	publish := func(ports []*modelv1.PublishedPort) {
		t.Helper()
		if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.HostPorts = ports }); err != nil {
			t.Fatal(err)
		}
	}
	publish(publishingOnHosts("web", "9000:9000").GetTemplate().GetHostPorts())
	w.pausedAt(x, 9)
	publish(nil)
	_, err := w.CreateService(w.Ctx(), publishing("api", "9000:80"))
	w.WantRefusal(err, errdefs.IsAlreadyExists, "port 9000 is published by tasks of service web that have an older revision", "ctl service update --force web")
	w.stopTask(9, taskstate.Shutdown)
	w.pausedAt(x, 10) // the slot has a later revision now
	w.Create(publishing("api", "9000:80"))
}

// TestAnUpdateClaimsNothingThatOldTasksHaveLost: a task of a failed update is still stopping, for example on a host that is
// off. Between two updates, other services can take its port, and its secret and network can be deleted.
func TestAnUpdateClaimsNothingThatOldTasksHaveLost(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	key, back := w.secret("key", "1"), w.Network("back")
	w.Network("front")
	req := publishingOnHosts("web", "9000:9000")
	req.Template.Secrets, req.Networks = withSecrets("key").GetSecrets(), refs("back")
	x := w.Create(req)
	w.Task(9, x, 1, 1, taskstate.Running)
	w.stopTask(9, taskstate.Running)
	edit := func(change func(*controlv1.UpdateServiceRequest)) {
		t.Helper()
		if err := w.Update("web", change); err != nil {
			t.Fatal(err)
		}
	}
	edit(func(r *controlv1.UpdateServiceRequest) {
		r.Template.Secrets, r.Template.HostPorts, r.NetworksRm, r.NetworksAdd = nil, nil, []string{"back"}, refs("front")
	})
	w.endUpdate(x, modelv1.UpdateState_UPDATE_STATE_COMPLETED)
	edit(func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image = "web:3" }) // a rollback does not need them
	w.endUpdate(x, modelv1.UpdateState_UPDATE_STATE_COMPLETED)
	edit(func(r *controlv1.UpdateServiceRequest) { r.Spec.Labels = map[string]string{"tier": "front"} })
	if _, err := w.removeSecret("key"); err != nil {
		t.Fatal(err)
	}
	if err := w.removeNetwork("back"); err != nil {
		t.Fatal(err)
	}
	w.deleteNetwork(back)
	w.Create(publishing("api", "9000:80"))

	edit(func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image = "web:4" })
	snap := w.snapshot()
	if snap.File(key) != nil || snap.Network(back) != nil {
		t.Fatal("the secret or the network exists, want both deleted")
	}
	for c := range snap.ClaimsOwnedBy(x) {
		if strings.HasPrefix(c.GetKey(), key.String()) || strings.HasPrefix(c.GetKey(), back.String()) || strings.Contains(c.GetKey(), "/9000/") {
			t.Errorf("the service has the claim %s %q, but the object is not there for it", c.GetKind(), c.GetKey())
		}
	}
}
