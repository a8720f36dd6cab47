package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// registryAuth returns credentials for a registry.
func registryAuth(registry, password string) *modelv1.RegistryAuth {
	return &modelv1.RegistryAuth{Registry: registry, Username: "bee", Password: []byte(password)}
}

// auths returns the registries and passwords of a service, in stored order.
func (w *world) auths(ref string) string {
	w.Helper()
	svc, err := lookup.Service(w.snapshot(), ref)
	if err != nil {
		w.Fatal(err)
	}
	var out []string
	for _, a := range svc.GetRegistryAuths() {
		out = append(out, a.GetRegistry()+"="+string(a.GetPassword()))
	}
	return strings.Join(out, " ")
}

func (w *world) private(image, password string) {
	w.Helper()
	req := web()
	req.Template.Container.Image, req.RegistryAuth = image, registryAuth(registryOf(image), password)
	w.Create(req)
}

func TestNewRegistryCredentialsCreateNoRevision(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.private("r.test/app", "honey")
	step := func(what string, change func(*controlv1.UpdateServiceRequest), revision uint64, auths string) {
		t.Helper()
		if err := w.Update("web", change); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if got := w.View("web").GetService().GetTarget(); got != revision {
			t.Errorf("%s: revision %d, want %d", what, got, revision)
		}
		if got := w.auths("web"); got != auths {
			t.Errorf("%s: credentials %q, want %q", what, got, auths)
		}
	}
	image := func(ref string) func(*controlv1.UpdateServiceRequest) {
		return func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Image = ref }
	}
	step("unchanged", func(*controlv1.UpdateServiceRequest) {}, 1, "r.test=honey")
	step("another label", func(req *controlv1.UpdateServiceRequest) { req.Spec.Labels = map[string]string{"a": "b"} }, 1, "r.test=honey")
	step("new credentials", func(req *controlv1.UpdateServiceRequest) { req.RegistryAuth = registryAuth("r.test", "wax") }, 1, "r.test=wax")
	step("another tag", image("r.test/app:2"), 2, "r.test=wax")
	step("another registry", func(req *controlv1.UpdateServiceRequest) {
		image("s.test/app")(req)
		req.RegistryAuth = registryAuth("s.test", "nectar")
	}, 3, "r.test=wax s.test=nectar")
	w.completeUpdate(t)
	step("no template", func(req *controlv1.UpdateServiceRequest) {
		req.Template, req.RegistryAuth = nil, registryAuth("s.test", "pollen")
	}, 3, "r.test=wax s.test=pollen")
	step("rollback with new credentials", func(req *controlv1.UpdateServiceRequest) {
		req.Rollback, req.RegistryAuth = true, registryAuth("r.test", "comb")
	}, 1, "s.test=pollen r.test=comb")
	w.completeUpdate(t)
	step("an unused registry", image("alpine"), 4, "r.test=comb")
	w.completeUpdate(t)
	step("a second image of the new registry", image("alpine:2"), 5, "")
}

func TestEmptyRegistryCredentialsRemoveTheStoredOnes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.private("r.test/app", "honey")
	err := errors.Join(
		w.Update("web", func(req *controlv1.UpdateServiceRequest) {
			req.Template.Container.Image, req.RegistryAuth = "s.test/app", registryAuth("s.test", "nectar")
		}),
		w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.RegistryAuth = &modelv1.RegistryAuth{} }))
	if got, revision := w.auths("web"), w.View("web").GetService().GetTarget(); err != nil || got != "" || revision != 2 {
		t.Errorf("credentials %q in revision %d, error %v; want none in revision 2", got, revision, err)
	}
}

// completeUpdate completes the update of web.
func (w *world) completeUpdate(t *testing.T) {
	t.Helper()
	svc := proto.CloneOf(w.snapshot().ServiceByName("web"))
	svc.Current = svc.GetTarget()
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
}

func TestAnswersContainNoRegistryCredentials(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.private("r.test/app", "hunter2")
	ctx, stop := context.WithCancel(w.Ctx())
	watch := &stream{ctx: ctx, sent: make(chan *controlv1.WatchServiceResponse)}
	ended := make(chan error, 1)
	go func() { ended <- w.WatchService(&controlv1.WatchServiceRequest{Ref: "web"}, watch) }()
	watched := <-watch.sent
	stop()
	<-ended
	list, err := w.ListServices(w.Ctx(), &controlv1.ListServicesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, answer := range []proto.Message{w.View("web"), list, watched} {
		data, err := proto.Marshal(answer)
		if err != nil || !strings.Contains(string(data), "r.test/app") {
			t.Errorf("got %v, error %v; want an answer with the image of the service", answer, err)
		}
		if text := string(data); strings.Contains(text, "hunter2") || strings.Contains(text, "bee") { // not as text: the escape of a random id can spell "bee"
			t.Errorf("the answer contains credentials: %v", answer)
		}
	}
	if got := w.auths("web"); got != "r.test=hunter2" {
		t.Errorf("stored credentials = %q, want r.test=hunter2", got)
	}
}

func TestInvalidRegistryCredentialsAreRefusedAndNotQuoted(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for want, auth := range map[string]*modelv1.RegistryAuth{
		`are for "elsewhere.test", but the image is in r.test`: registryAuth("elsewhere.test", "hunter2"),
		"neither a password nor a token":                       {Registry: "r.test", Username: "hunter2"},
		"at most 16384":                                        registryAuth("r.test", strings.Repeat("hunter2", 4000)),
		"cannot be printed":                                    {Registry: "r.test", Username: "hunter2\n", Password: []byte("hunter2")},
	} {
		req := web()
		req.Template.Container.Image, req.RegistryAuth = "r.test/app", auth
		_, err := w.CreateService(w.Ctx(), req)
		w.WantRefusal(err, errdefs.IsInvalidArgument, want, "")
		if err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the error %q contains a secret", err)
		}
	}
	w.private("r.test/app", "honey")
	w.WantRefusal(w.Update("web", func(req *controlv1.UpdateServiceRequest) {
		req.Template, req.RegistryAuth = nil, registryAuth("elsewhere.test", "wax")
	}), errdefs.IsInvalidArgument, "the image is in r.test", "")
	if got := w.auths("web"); got != "r.test=honey" {
		t.Errorf("credentials after a refused update = %q, want r.test=honey", got)
	}
}

func TestARetryWithRegistryCredentialsIsTheSameRequest(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	req.Template.Container.Image, req.RegistryAuth = "r.test/app", registryAuth("r.test", "honey")
	first := w.Create(req)
	if again := w.Create(req); again != first || !slices.Equal(w.View("web").GetService().GetId(), first.Bytes()) {
		t.Errorf("the retry created service %s, want %s", again, first)
	}
}

func TestAnImageIsResolvedWithTheCredentialsOfItsService(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.private("r.test/app:1", "honey")
	var sent []string
	w.cfg.ResolveImage = func(_ context.Context, image string, auth *modelv1.RegistryAuth) (string, error) {
		sent = append(sent, string(auth.GetPassword()))
		if auth == nil || strings.Contains(image, "missing") {
			return "", fmt.Errorf("refused user %q", auth.GetUsername())
		}
		return image + "@digest", nil
	}
	for _, tt := range []struct {
		image, service string
		auth           *modelv1.RegistryAuth
		sent           []string
		err            string
	}{
		{"r.test/app:2", "web", nil, []string{"honey"}, ""},
		{"r.test/app:2", "web", registryAuth("r.test", "wax"), []string{"wax"}, ""},
		{"r.test/missing", "web", nil, []string{"honey"}, `refused user "bee"`},
		{"r.test/app:2", "", nil, []string{""}, "refused"},
		{"r.test/app:2", "gone", nil, []string{""}, "refused"},
		{"r.test:5000/app:2", "web", nil, []string{""}, "refused"},
		{"other.test/r.test/app:2", "web", nil, []string{""}, "refused"},
	} {
		sent = nil
		resp, err := w.ResolveImage(w.Ctx(), &controlv1.ResolveImageRequest{Image: tt.image, Service: tt.service, RegistryAuth: tt.auth})
		if !slices.Equal(sent, tt.sent) || !strings.Contains(fmt.Sprint(err), tt.err) || tt.err == "" && resp.GetImage() != tt.image+"@digest" {
			t.Errorf("%s for service %q: %v, %v with the passwords %q; want the error %q and %q", tt.image, tt.service, resp, err, sent, tt.err, tt.sent)
		}
	}
}
