package control

import (
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAServiceIsStoredComplete(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	x := w.Create(web())
	v := w.View("web")
	policy := func(wait modelv1.UpdateWait) *modelv1.UpdateConfig {
		return &modelv1.UpdateConfig{
			Parallelism: 1, Monitor: int64(5 * time.Second), Wait: wait,
			FailureAction: modelv1.FailureAction_FAILURE_ACTION_PAUSE, Order: modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST,
		}
	}
	want := &controlv1.ServiceView{
		Service: &modelv1.Service{
			Id: x.Bytes(), Current: 1, Target: 1, LastRevision: 1,
			Spec: &modelv1.ServiceSpec{
				Name: "web", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}},
				Update: policy(waitMonitored), Rollback: policy(waitRunning),
				Restart: &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ANY, Delay: int64(5 * time.Second)},
			},
		},
		Template: &modelv1.TaskTemplate{Defaults: 1, Container: &modelv1.ContainerSpec{
			Image: "docker.io/library/alpine:latest", StopGracePeriod: int64(10 * time.Second),
		}},
		Desired: 1,
		Status:  &controlv1.ServiceStatus{State: controlv1.ServiceStatus_STATE_PROGRESSING, Version: v.GetService().GetMeta().GetVersion(), Desired: 1, Down: true},
	}
	if diff := cmp.Diff(want, v, protocmp.Transform(), protocmp.IgnoreFields(&modelv1.Service{}, "meta")); diff != "" {
		t.Errorf("service (-want +got):\n%s", diff)
	}
	if holder, _ := w.snapshot().Holder(store.ClaimServiceName, "web"); holder != x {
		t.Errorf("holder of the name = %v, want the service", holder)
	}
}

func TestAServiceNameIsUnique(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(web())
	_, err := w.CreateService(w.Ctx(), web())
	w.WantRefusal(err, errdefs.IsAlreadyExists, "service web already exists", "another name")
}

func TestTheNameOfAServiceIsFreeOnceItIsRemoved(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	old := w.Create(web())
	remove := func(ref string) {
		t.Helper()
		if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: ref}); err != nil {
			t.Fatal(err)
		}
	}
	remove("web")
	if got := w.View("web").GetService(); id.Of(got.GetId()) != old || !got.GetRemoving() {
		t.Errorf("service web = %v, want the one that is being removed", got)
	}
	remove("web") // a second removal succeeds
	made := w.Create(web())
	if got := id.Of(w.View("web").GetService().GetId()); got != made {
		t.Errorf("service web = %v, want the new service %v", got, made)
	}
	if got := w.View(old.String()).GetService(); !got.GetRemoving() {
		t.Errorf("old service = %v, want it still being removed", got)
	}
	remove("web")
	if got := w.View(made.String()).GetService(); !got.GetRemoving() {
		t.Errorf("new service = %v, want it being removed", got)
	}
}

func TestAServiceWithoutANameGetsARandomOne(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	seen := map[string]bool{}
	for range 50 {
		req := web()
		req.Spec.Name = ""
		x := w.Create(req)
		name := w.snapshot().Service(x).GetSpec().GetName()
		var f faults.List
		if f.Name("name", name); len(f) > 0 || seen[name] {
			t.Errorf("random name %q: errors %v, duplicate %v; want a valid unique name", name, f, seen[name])
		}
		seen[name] = true
	}
}

func TestAServiceWithoutATemplateIsRefusedWithAllItsFaults(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	req.Spec.Name, req.Template = "a b", nil
	_, err := w.CreateService(w.Ctx(), req)
	w.WantRefusal(err, errdefs.IsInvalidArgument, "; image: missing", "")
	if len(w.snapshot().Service(num(0)).GetId()) != 0 || w.snapshot().CountTasks() != 0 {
		t.Error("a refused request changed the state")
	}
}

func TestAnUnchangedServiceUpdateWritesNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	req.Template.Container.CapAdd, req.Template.Container.CapDrop = []string{"net_admin"}, []string{"all"}
	req.Template.Container.Env = []string{"A=1"}
	req.Template.Limits = &modelv1.Limits{MemoryBytes: 64 << 20}
	w.Create(req)
	before := w.snapshot().Index()
	if err := w.Update("web", func(*controlv1.UpdateServiceRequest) {}); err != nil || w.snapshot().Index() != before {
		t.Errorf("unchanged update: got error %v, index %d; want index %d", err, w.snapshot().Index(), before)
	}
	if got := w.View("web").GetTemplate().GetContainer(); got.GetCapAdd()[0] != "CAP_NET_ADMIN" || got.GetCapDrop()[0] != "ALL" {
		t.Errorf("capabilities = %v, want CAP_NET_ADMIN added and ALL dropped", got)
	}
}

func TestOnlyATemplateChangeCreatesARevision(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(web())
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) {
		r.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 5}}
		r.Template = nil
	}); err != nil {
		t.Fatal(err)
	}
	if v := w.View("web"); v.GetDesired() != 5 || v.GetService().GetTarget() != 1 || v.GetService().GetUpdate() != nil {
		t.Errorf("after scaling: service = %v, want 5 replicas of revision 1 and no update", v)
	}
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image = "alpine:3.20" }); err != nil {
		t.Fatal(err)
	}
	v := w.View("web")
	svc := v.GetService()
	if svc.GetTarget() != 2 || svc.GetPrevious() != 1 || svc.GetCurrent() != 1 || svc.GetLastRevision() != 2 ||
		svc.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_UPDATING {
		t.Errorf("after an update: service = %v, want revision 2 as the target", svc)
	}
	if v.GetTemplate().GetContainer().GetImage() != "docker.io/library/alpine:3.20" || v.GetPreviousTemplate().GetContainer().GetImage() != "docker.io/library/alpine:latest" {
		t.Errorf("templates = %v and %v, want alpine:3.20 and alpine:latest", v.GetTemplate(), v.GetPreviousTemplate())
	}
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ }); err != nil || w.View("web").GetService().GetTarget() != 3 {
		t.Errorf("forced update: got error %v, service %v; want revision 3 as the target", err, w.View("web").GetService())
	}
}

func TestAnUnchangedRequestResumesAPausedUpdate(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	x := w.Create(web())
	pause := func() {
		svc := proto.CloneOf(w.snapshot().Service(x))
		svc.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_PAUSED}
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
	}
	pause()
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Spec.Labels = map[string]string{"a": "b"} }); err != nil {
		t.Fatal(err)
	}
	if got := w.View("web").GetService().GetUpdate().GetState(); got != modelv1.UpdateState_UPDATE_STATE_PAUSED {
		t.Errorf("update state after a label change = %v, want paused", got)
	}
	if err := w.Update("web", func(*controlv1.UpdateServiceRequest) {}); err != nil {
		t.Fatal(err)
	}
	if got := w.View("web").GetService().GetUpdate().GetState(); got != modelv1.UpdateState_UPDATE_STATE_UPDATING {
		t.Errorf("update state after an unchanged request = %v, want updating", got)
	}
}

func TestScalingRemovesTheResultOfAnEarlierUpdate(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	x := w.Create(web())
	replicas := uint64(1)
	scale := func(state modelv1.UpdateState) modelv1.UpdateState {
		svc := proto.CloneOf(w.snapshot().Service(x))
		svc.Update = &modelv1.UpdateStatus{State: state}
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
		replicas++
		if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) {
			r.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: replicas}}
		}); err != nil {
			t.Fatal(err)
		}
		return w.View("web").GetService().GetUpdate().GetState()
	}
	for _, state := range []modelv1.UpdateState{modelv1.UpdateState_UPDATE_STATE_COMPLETED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED} {
		if got := scale(state); got != modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED {
			t.Errorf("%v is %v after scaling, want no update", state, got)
		}
	}
	if got := scale(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED); got != modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED {
		t.Errorf("a paused rollback is %v after scaling", got)
	}
}

func TestARollbackGoesToThePreviousRevision(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(web())
	back := func() error {
		_, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "web", Rollback: true})
		return err
	}
	w.WantRefusal(back(), errdefs.IsFailedPrecondition, "service web does not have a previous revision", "ctl service update web")
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image = "alpine:2" }); err != nil {
		t.Fatal(err)
	}
	if err := back(); err != nil {
		t.Fatal(err)
	}
	if v := w.View("web"); v.GetService().GetTarget() != 1 || v.GetService().GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED {
		t.Errorf("service = %v, want a rollback to revision 1", v.GetService())
	}
}

func TestErrorsOfServiceUpdates(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(web())
	w.WantRefusal(w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Version-- }), errdefs.IsAborted, "update out of sequence: service web", "read it again")
	w.WantRefusal(w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Version = 0 }), errdefs.IsInvalidArgument, "version", "")
	w.WantRefusal(w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Spec.Name = "other" }), errdefs.IsNotImplemented, "renaming services is not supported", "")
	w.WantRefusal(w.Update("web", func(r *controlv1.UpdateServiceRequest) {
		r.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
	}), errdefs.IsNotImplemented, "service mode change is not allowed", "")
	w.WantRefusal(w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image = "A" }), errdefs.IsInvalidArgument, "image", "")
	for range 2 { // a second removal succeeds
		if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "web"}); err != nil {
			t.Fatal(err)
		}
	}
	w.WantRefusal(w.Update("web", func(*controlv1.UpdateServiceRequest) {}), errdefs.IsFailedPrecondition, "is being removed", "")
	if v := w.View("web"); !v.GetService().GetRemoving() || v.GetDesired() != 0 {
		t.Errorf("service = %v, want it being removed with 0 replicas", v)
	}
	_, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "nothing"})
	w.WantRefusal(err, errdefs.IsNotFound, "service nothing not found", "")
}

func TestServicesAreListedWithTheirRunningTasks(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	req := web()
	req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 4}}
	req.Spec.Labels = map[string]string{"tier": "front"}
	x := w.Create(req)
	global := web()
	global.Spec = &modelv1.ServiceSpec{Name: "agent", Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}}
	g := w.Create(global)
	w.Task(100, x, 1, 1, taskstate.Running)
	w.Task(101, x, 2, 2, taskstate.Running)
	w.Task(102, x, 3, 1, taskstate.Starting)
	w.Task(103, x, 4, 1, taskstate.Failed)
	w.Task(104, g, 0, 1, taskstate.Running)
	w.MarkDown(2, 1)
	if v := w.View("web"); v.GetRunning() != 1 || v.GetDesired() != 4 {
		t.Errorf("web: %d of %d tasks run, want 1 of 4", v.GetRunning(), v.GetDesired())
	}
	if v := w.View("agent"); v.GetRunning() != 1 || v.GetDesired() != 1 {
		t.Errorf("agent: %d of %d tasks run, want 1 of 1", v.GetRunning(), v.GetDesired())
	}
	for _, tt := range []struct {
		filter *controlv1.Filter
		want   int
	}{
		{nil, 2}, {&controlv1.Filter{Names: []string{"we"}}, 1}, {&controlv1.Filter{Modes: []string{"global"}}, 1},
		{&controlv1.Filter{Labels: []string{"tier=front"}}, 1}, {&controlv1.Filter{Labels: []string{"tier=back"}}, 0},
		{&controlv1.Filter{Ids: []string{g.String()[:20], x.String()[:20]}}, 2},
	} {
		resp, err := w.ListServices(w.Ctx(), &controlv1.ListServicesRequest{Filter: tt.filter})
		if err != nil || len(resp.GetServices()) != tt.want {
			t.Errorf("filter %v: got %d services, error %v; want %d", tt.filter, len(resp.GetServices()), err, tt.want)
		}
	}
}

func TestAllFaultsOfAServiceAreReportedTogether(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Create(web())
	bad := func(tpl *modelv1.TaskTemplate) {
		tpl.Secrets = []*modelv1.FileReference{{Name: "one"}, {Name: "two"}}
		tpl.Configs = []*modelv1.FileReference{{Name: "three"}}
		tpl.Container.StopSignal = "SIGNOTHING"
	}
	req := web()
	req.Spec.Name, req.Networks = "other", refs("missing")
	bad(req.Template)
	_, create := w.CreateService(w.Ctx(), req)
	update := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.NetworksAdd = refs("missing"); bad(r.Template) })
	for _, err := range []error{create, update} {
		for _, want := range []string{"network missing not found", "secret one not found", "secret two not found", "config three not found", "stop signal"} {
			w.WantRefusal(err, errdefs.IsNotFound, want, "")
		}
	}
}
