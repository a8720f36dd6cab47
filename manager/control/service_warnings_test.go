package control

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAMountOfDockersSocketGetsAHintToTheSocketWithARole(t *testing.T) {
	t.Parallel()
	for source, want := range map[string]bool{"/var/run/docker.sock": true, "/run/docker.sock": true, "/run/skep/docker": false} {
		w := newNetworkWorld(t)
		check := func(what string, warnings []string, err error, want bool) {
			t.Helper()
			text := strings.Join(warnings, "\n")
			if got := strings.Contains(text, "service proxy mounts "+source) && strings.Contains(text, "--docker-socket") && strings.Contains(text, "portainer.md"); err != nil || got != want {
				t.Errorf("%s with %s: warnings %q, error %v; want a hint: %t", what, source, warnings, err, want)
			}
		}
		req := publishing("proxy")
		req.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: source, Target: "/var/run/docker.sock"}}
		created, err := w.CreateService(w.Ctx(), req)
		check("create", created.GetWarnings(), err, want)
		update := func(tpl *modelv1.TaskTemplate) ([]string, error) {
			svc := w.View("proxy").GetService()
			resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "proxy", Version: svc.GetMeta().GetVersion(), Spec: svc.GetSpec(), Template: tpl})
			return resp.GetWarnings(), err
		}
		warnings, err := update(nil)
		check("update without new tasks", warnings, err, false)
		req.Template.Force++
		warnings, err = update(req.GetTemplate())
		check("update", warnings, err, want)
	}
}

func TestAPlacementByEngineLabelsGetsAHintToNodeLabels(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for placement, want := range map[*modelv1.Placement]bool{
		{Constraints: []string{"node.role==manager", "engine.labels.disk == ssd"}}: true,
		{Spread: []string{"engine.labels.zone"}}:                                   true,
		{Constraints: []string{"node.labels.from==engine.labels.disk"}}:            false,
	} {
		req := web()
		req.Spec.Name, req.Template.Placement = "", placement
		resp, err := w.CreateService(w.Ctx(), req)
		if got := strings.Contains(strings.Join(resp.GetWarnings(), "\n"), "nodes have no engine labels; use node.labels"); err != nil || got != want {
			t.Errorf("%v: warnings %q, error %v; want a hint: %t", placement, resp.GetWarnings(), err, want)
		}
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
		v, err := w.GetService(w.Ctx(), &controlv1.GetServiceRequest{Ref: id.Of(made.GetId()).String()})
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

func TestAServiceThatRunsNowhereGetsAWarning(t *testing.T) {
	t.Parallel()
	global := func(constraint string) func(*controlv1.CreateServiceRequest) {
		return func(req *controlv1.CreateServiceRequest) {
			req.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
			req.Template.Placement = &modelv1.Placement{Constraints: []string{constraint}}
		}
	}
	for want, change := range map[string]func(*controlv1.CreateServiceRequest){
		"": global("node.labels.typo!=y"),
		"service web runs on no node, because none satisfies node.labels.typo==y": global("node.labels.typo==y"),
	} {
		w, req := newWorld(t, 1), web()
		change(req)
		resp, err := w.CreateService(w.Ctx(), req)
		if got := strings.Join(resp.GetWarnings(), "\n"); err != nil || !strings.Contains(got, want) || want == "" && strings.Contains(got, "no node") {
			t.Errorf("warnings %q, error %v; want %q", got, err, want)
		}
	}
}
