package control

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func withRole(ctx context.Context, role modelv1.UserRole) context.Context {
	return rpc.WithCaller(ctx, rpc.Caller{Kind: rpc.User, User: "vera", UserRole: role})
}

// readersOfTemplates has a call for each method whose answer can contain a template.
var readersOfTemplates = map[protoreflect.Name]func(context.Context, *world) (proto.Message, error){
	"ListServices": func(ctx context.Context, w *world) (proto.Message, error) {
		return w.ListServices(ctx, &controlv1.ListServicesRequest{})
	},
	"GetService": func(ctx context.Context, w *world) (proto.Message, error) {
		return w.GetService(ctx, &controlv1.GetServiceRequest{Ref: "web"})
	},
	"AwaitDeployment": func(ctx context.Context, w *world) (proto.Message, error) {
		web := w.Snapshot().ServiceByName("web").GetId()
		if w.Snapshot().Deployment(id.Of(web)) == nil {
			w.Do(&logv1.Operation{Op: &logv1.Operation_PutDeployment{PutDeployment: &modelv1.Deployment{
				Id: web, Stack: "shop", Number: 1, State: modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING,
				Steps: []*modelv1.DeploymentStep{{Status: &modelv1.StepStatus{State: modelv1.StepState_STEP_STATE_STARTED, Object: web}}},
			}}})
		}
		return w.AwaitDeployment(ctx, &controlv1.AwaitDeploymentRequest{Deployment: web})
	},
	"ListTasks": func(ctx context.Context, w *world) (proto.Message, error) {
		return w.ListTasks(ctx, &controlv1.ListTasksRequest{Templates: true})
	},
	"WatchService": func(ctx context.Context, w *world) (proto.Message, error) {
		ctx, stop := context.WithCancel(ctx)
		watch, ended := &stream{ctx: ctx, sent: make(chan *controlv1.WatchServiceResponse)}, make(chan error, 1)
		go func() { ended <- w.WatchService(&controlv1.WatchServiceRequest{Ref: "web"}, watch) }()
		defer func() { stop(); <-ended }()
		return <-watch.sent, nil
	},
	"WatchServiceStatus": func(ctx context.Context, w *world) (proto.Message, error) {
		ctx, stop := context.WithCancel(ctx)
		watch, ended := &statusStream{ctx: ctx, sent: make(chan *controlv1.WatchServiceStatusResponse, 1)}, make(chan error, 1)
		req := &controlv1.WatchServiceStatusRequest{Services: [][]byte{w.Snapshot().ServiceByName("web").GetId()}}
		go func() { ended <- w.WatchServiceStatus(req, watch) }()
		defer func() { stop(); <-ended }()
		return <-watch.sent, nil
	},
}

func TestOnlyThoseWhoMayChangeAServiceSeeTheValuesOfItsVariables(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	req.Template.Container.Env = []string{"KEY=hush1"}
	w.Task(100, w.Create(req), 1, 1, taskstate.Running)
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Env = []string{"KEY=hush2"} }); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		role modelv1.UserRole
		sees bool
	}{{modelv1.UserRole_USER_ROLE_VIEWER, false}, {modelv1.UserRole_USER_ROLE_OPERATOR, true}, {modelv1.UserRole_USER_ROLE_UNSPECIFIED, true}} {
		for method, read := range readersOfTemplates {
			answer, err := read(withRole(t.Context(), tt.role), w)
			if text := fmt.Sprint(answer); err != nil || strings.Contains(text, "hush") != tt.sees || strings.Contains(text, "KEY=(hidden)") == tt.sees {
				t.Errorf("role %v, %s: got %s, %v; want the values: %t", tt.role, method, text, err, tt.sees)
			}
		}
	}
}

func TestEachAnswerWithATemplateIsTestedForViewers(t *testing.T) {
	t.Parallel()
	var hasContainer func(m protoreflect.MessageDescriptor, above []protoreflect.FullName) bool
	hasContainer = func(m protoreflect.MessageDescriptor, above []protoreflect.FullName) bool {
		if m == nil || slices.Contains(above, m.FullName()) {
			return false
		}
		found := m.FullName() == "skep.model.v1.ContainerSpec"
		for i := 0; !found && i < m.Fields().Len(); i++ {
			found = hasContainer(m.Fields().Get(i).Message(), append(above, m.FullName()))
		}
		return found
	}
	methods := controlv1.File_skep_control_v1_control_proto.Services().ByName("Control").Methods()
	for i := range methods.Len() {
		m := methods.Get(i)
		if has, tested := hasContainer(m.Output(), nil), readersOfTemplates[m.Name()] != nil; has != tested {
			t.Errorf("%s: its answer has a template: %t, but it is in readersOfTemplates: %t", m.Name(), has, tested)
		}
	}
}

func TestTheDryRunOfAViewerDoesNotConfirmAGuessedValue(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	req.Template.Container.Env = []string{"KEY=hush"}
	x := w.Create(req)
	for role, recognized := range map[modelv1.UserRole]bool{modelv1.UserRole_USER_ROLE_VIEWER: false, modelv1.UserRole_USER_ROLE_OPERATOR: true} {
		guess := w.Edit("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Env = []string{"KEY=hush"} })
		after, err := (&dryRun{snap: w.Snapshot(), volumes: w.NewDryRun()}).try(withRole(t.Context(), role), guess, imageAnswer{})
		if err != nil {
			t.Fatal(err)
		}
		if got := after.Service(x).GetTarget() == 1; got != recognized {
			t.Errorf("role %v: the dry run finds the template unchanged: %t, want %t", role, got, recognized)
		}
	}
}
