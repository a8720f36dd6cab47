package control

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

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
	policy := &modelv1.UpdateConfig{
		Parallelism: 1, Monitor: int64(5 * time.Second),
		FailureAction: modelv1.FailureAction_FAILURE_ACTION_PAUSE, Order: modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST,
	}
	want := &controlv1.ServiceView{
		Service: &modelv1.Service{
			Id: x.Bytes(), Current: 1, Target: 1, LastRevision: 1,
			Spec: &modelv1.ServiceSpec{
				Name: "web", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}},
				Update: policy, Rollback: policy,
				Restart: &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ANY, Delay: int64(5 * time.Second)},
			},
		},
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{
			Image: "docker.io/library/alpine:latest", StopGracePeriod: int64(10 * time.Second),
		}},
		Desired: 1,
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
	if got := w.View("web").GetService(); idOf(got.GetId()) != old || !got.GetRemoving() {
		t.Errorf("service web = %v, want the one that is being removed", got)
	}
	remove("web") // a second removal succeeds
	made := w.Create(web())
	if got := idOf(w.View("web").GetService().GetId()); got != made {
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
		var f validationErrors
		if f.name("name", name); len(f) > 0 || seen[name] {
			t.Errorf("random name %q: errors %v, duplicate %v; want a valid unique name", name, f, seen[name])
		}
		seen[name] = true
	}
}

func TestWarningForAShortRestartWindow(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for _, tt := range []struct {
		attempts      uint64
		delay, window time.Duration
		warned        bool
	}{
		{2, 2 * time.Second, time.Second, true}, {2, 2 * time.Second, 4 * time.Second, true}, {1 << 63, time.Hour, time.Hour, true},
		{2, 2 * time.Second, 5 * time.Second, false}, {2, 2 * time.Second, 0, false}, {0, 2 * time.Second, time.Second, false}, {2, 0, time.Second, false},
	} {
		req := web()
		req.Spec.Name = ""
		req.Spec.Restart = &modelv1.RestartPolicy{MaxAttempts: tt.attempts, Delay: int64(tt.delay), Window: int64(tt.window)}
		made, err := w.CreateService(w.Ctx(), req)
		if err != nil || (len(made.GetWarnings()) == 1) != tt.warned {
			t.Errorf("%+v: CreateService returned warnings %q, error %v", tt, made.GetWarnings(), err)
			continue
		}
		v, err := w.GetService(w.Ctx(), &controlv1.GetServiceRequest{Ref: idOf(made.GetId()).String()})
		if err != nil {
			t.Fatal(err)
		}
		have := v.GetService().GetService()
		updated, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: have.GetSpec().GetName(), Version: have.GetMeta().GetVersion(), Spec: have.GetSpec()})
		if err != nil || (len(updated.GetWarnings()) == 1) != tt.warned {
			t.Errorf("%+v: UpdateService returned warnings %q, error %v", tt, updated.GetWarnings(), err)
		}
	}
}

func TestAHostnameMayHaveAnUnderscore(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	req.Template.Container.Hostname = "my_app"
	if _, err := w.CreateService(w.Ctx(), req); err != nil {
		t.Error(err)
	}
}

func TestOneErrorReportsAllFaultsOfAService(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	bind := func(source, target string) *modelv1.Mount {
		return &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: source, Target: target}
	}
	for _, tt := range []struct {
		name string
		edit func(*modelv1.ServiceSpec, *modelv1.TaskTemplate)
		want string
	}{
		{"name", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) { s.Name = "no good" }, `name "no good": want 1 to 63`},
		{"long name", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) { s.Name = strings.Repeat("a", 64) }, "want 1 to 63"},
		{"no image", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container = nil }, "image: missing"},
		{"image", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Image = "Alpine" }, `image "Alpine": invalid reference format`},
		{"replicas", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) {
			s.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1e6}}
		}, "replicas 1000000: at most 100000"},
		{"constraint", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Placement = &modelv1.Placement{Constraints: []string{"node.role"}}
		}, `service web: constraint "node.role": want "key==value"`},
		{"spread", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Placement = &modelv1.Placement{Spread: []string{"moon"}}
		}, `service web: placement preference "moon": `},
		{"global with a maximum", func(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			s.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
			t.Placement = &modelv1.Placement{MaxReplicasPerNode: 1}
		}, "max replicas per node: a global service"},
		{"restart delay", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) {
			s.Restart = &modelv1.RestartPolicy{Delay: -1}
		}, "restart delay -1ns"},
		{"ratio", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) {
			s.Update = &modelv1.UpdateConfig{MaxFailureRatio: 2}
		}, "update max failure ratio 2: want 0 to 1"},
		{"rollback of a rollback", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) {
			s.Rollback = &modelv1.UpdateConfig{FailureAction: modelv1.FailureAction_FAILURE_ACTION_ROLLBACK}
		}, "a rollback cannot be rolled back"},
		{"grace", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.StopGracePeriod = -5 }, "stop grace period"},
		{"signal", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.StopSignal = "SIGNOPE" }, "stop signal"},
		{"directory", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Dir = "a/b" }, "want an absolute path"},
		{"hostname", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Hostname = "a b" }, `hostname "a b"`},
		{"long hostname", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Hostname = strings.Repeat("a", 65)
		}, "has 65 characters, Linux allows 64"},
		{"hostname from a long name", func(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			s.Name, t.Container.Hostname = strings.Repeat("a", 63), "{{.Service.Name}}-{{.Task.Slot}}"
		}, "has 65 characters, Linux allows 64"},
		{"environment", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Env = []string{"=x"} }, "environment"},
		{"oom", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.OomScoreAdj = 1001 }, "oom score 1001"},
		{"capability", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.CapAdd = []string{"NET ADMIN"} }, "capability to add"},
		{"no such capability", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.CapDrop = []string{"BOGUS"} }, `capability to drop "BOGUS"`},
		{"device", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Devices = []*modelv1.Device{{Source: "fuse"}}
		}, `device "fuse": want the path of a device`},
		{"generic resource", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Reservations = &modelv1.Resources{Generic: map[string]int64{"a b": 1, "gpu": 0}}
		}, `generic resource "a b"=1: want a name and a number above 0; generic resource "gpu"=0`},
		{"negative generic resource", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Reservations = &modelv1.Resources{Generic: map[string]int64{"gpu": -1}}
		}, `generic resource "gpu"=-1: want a name and a number above 0`},
		{"swap without a memory limit", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Limits = &modelv1.Limits{SwapBytes: 1} }, "it needs a limit of memory"},
		{"negative swap", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Limits = &modelv1.Limits{MemoryBytes: minMemory, SwapBytes: -2}
		}, "limit of swap space -2 bytes"},
		{"swap beyond all numbers", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Limits = &modelv1.Limits{MemoryBytes: minMemory, SwapBytes: math.MaxInt64 - 1}
		}, "bytes: too large"},
		{"placeholder", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Hostname = "{{.Bogus}}" }, `hostname "{{.Bogus}}"`},
		{"placeholder in a password", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Env = []string{"DB_PASSWORD=hunter2{{x", "DB_PASSWORD={{hunter2}}"}
		}, "env DB_PASSWORD: invalid template"},
		{"ulimit", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Ulimits = []*modelv1.Ulimit{{Name: "files"}}
		}, `ulimit "files": want one of`},
		{"soft ulimit above the hard one", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Ulimits = []*modelv1.Ulimit{{Name: "nofile", Soft: 2, Hard: 1}}
		}, "ulimit nofile 2:1"},
		{"memory", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Limits = &modelv1.Limits{MemoryBytes: 1024}
		}, "limit of memory 1024 bytes: at least 4 MiB"},
		{"reservation above the limit", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Limits, t.Reservations = &modelv1.Limits{NanoCpus: 1e9}, &modelv1.Resources{NanoCpus: 2e9}
		}, "reserved cpu is more than its limit"},
		{"bind source", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{bind("data", "/data")}
		}, "bind source"},
		{"mount twice", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{bind("/a", "/x"), bind("/b", "/x/")}
		}, "it is mounted twice"},
		{"mount over the root", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{bind("/a", "/")}
		}, "that is not /"},
		{"mount without a type", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{{Target: "/x"}}
		}, "want bind, tmpfs or volume"},
		{"tmpfs source", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Source: "a", Target: "/x"}}
		}, "a tmpfs has no source"},
		{"volume path", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "/a", Target: "/x"}}
		}, "a path needs type=bind"},
		{"size", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Args = []string{strings.Repeat("x", maxTemplateBytes)}
		}, "the template takes"},
		{"label", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) { s.Labels = map[string]string{"": ""} }, "label: a key is empty"},
	} {
		req := web()
		tt.edit(req.GetSpec(), req.GetTemplate())
		_, err := w.CreateService(w.Ctx(), req)
		if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got error %v, want %q", tt.name, err, tt.want)
		}
	}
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
		v := proto.CloneOf(w.snapshot().Service(x))
		v.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_PAUSED}
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: v}})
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
		v := proto.CloneOf(w.snapshot().Service(x))
		v.Update = &modelv1.UpdateStatus{State: state}
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: v}})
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
