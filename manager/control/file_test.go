package control

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// newFileWorld returns a swarm of one manager that allows secrets and configs.
func newFileWorld(t *testing.T) *world {
	t.Helper()
	w := newWorld(t, 1)
	return w
}

func (w *world) trySecret(name, data string) (id.ID, error) {
	resp, err := w.CreateSecret(w.Ctx(), &controlv1.CreateSecretRequest{RequestId: newRequestID(), Spec: &modelv1.FileSpec{Name: name}, Data: []byte(data)})
	return id.Of(resp.GetId()), err
}

func (w *world) secret(name, data string) id.ID {
	w.Helper()
	x, err := w.trySecret(name, data)
	if err != nil {
		w.Fatal(err)
	}
	return x
}

func (w *world) removeSecret(ref string) (warnings []string, err error) {
	resp, err := w.RemoveSecret(w.Ctx(), &controlv1.RemoveSecretRequest{RequestId: newRequestID(), Ref: ref})
	return resp.GetWarnings(), err
}

// withSecrets returns a template that refers to secrets by name.
func withSecrets(names ...string) *modelv1.TaskTemplate {
	t := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}}
	for _, name := range names {
		t.Secrets = append(t.Secrets, &modelv1.FileReference{Name: name})
	}
	return t
}

func (w *world) tryServiceWith(name string, t *modelv1.TaskTemplate) (id.ID, error) {
	resp, err := w.CreateService(w.Ctx(), &controlv1.CreateServiceRequest{RequestId: newRequestID(), Spec: &modelv1.ServiceSpec{Name: name}, Template: t})
	return id.Of(resp.GetId()), err
}

func (w *world) serviceWith(name string, t *modelv1.TaskTemplate) id.ID {
	w.Helper()
	x, err := w.tryServiceWith(name, t)
	if err != nil {
		w.Fatal(err)
	}
	return x
}

// replaceTemplate updates a service to another template.
func (w *world) replaceTemplate(x id.ID, t *modelv1.TaskTemplate) {
	w.Helper()
	svc := w.snapshot().Service(x)
	if _, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: x.String(), Version: svc.GetMeta().GetVersion(), Spec: svc.GetSpec(), Template: t}); err != nil {
		w.Fatal(err)
	}
}

func TestATemplateIsCheckedWhenItIsStored(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	create := func(name, driver, data string) error {
		_, err := w.CreateConfig(w.Ctx(), &controlv1.CreateConfigRequest{RequestId: newRequestID(), Spec: &modelv1.FileSpec{Name: name, TemplateDriver: driver}, Data: []byte(data)})
		return err
	}
	w.WantRefusal(create("conf", "golang", "a\n{{ hunter2 }}"), errdefs.IsInvalidArgument, "data: invalid template in line 2", "")
	w.WantRefusal(create("conf", "jinja", "a"), errdefs.IsInvalidArgument, `template driver "jinja": want golang`, "")
	if err := errors.Join(create("conf", "golang", `port={{ env "PORT" }}`), create("plain", "", "{{ no template")); err != nil {
		t.Fatal(err)
	}
	x := w.serviceWith("app", &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}, Configs: []*modelv1.FileReference{{Name: "conf"}, {Name: "plain", Template: true}}})
	if refs := w.snapshot().Revision(x, 1).GetTemplate().GetConfigs(); !refs[0].GetTemplate() || refs[1].GetTemplate() {
		t.Errorf("references %v, want that only the first is a template", refs)
	}
	_, err := w.RotateConfig(w.Ctx(), &controlv1.RotateConfigRequest{RequestId: newRequestID(), Ref: "conf", Data: []byte("{{")})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "data: invalid template in line 1", "")
}

func TestNoAnswerContainsTheDataOfASecret(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	x := w.secret("key", "hunter2")
	if _, err := w.CreateConfig(w.Ctx(), &controlv1.CreateConfigRequest{RequestId: newRequestID(), Spec: &modelv1.FileSpec{Name: "key"}, Data: []byte("\xef\xbb\xbfa=b\r\n")}); err != nil {
		t.Fatal(err)
	}
	w.serviceWith("app", withSecrets("key"))
	var answers []proto.Message
	add := func(m proto.Message, err error) {
		t.Helper()
		if err != nil {
			t.Error(err)
		}
		answers = append(answers, m)
	}
	add(w.GetSecret(w.Ctx(), &controlv1.GetSecretRequest{Ref: "key"}))
	add(w.ListSecrets(w.Ctx(), &controlv1.ListSecretsRequest{Page: &controlv1.Page{}}))
	add(w.GetService(w.Ctx(), &controlv1.GetServiceRequest{Ref: "app"}))
	add(w.ListServices(w.Ctx(), &controlv1.ListServicesRequest{}))
	for _, m := range answers {
		if text := prototext.Format(m); strings.Contains(text, "hunter2") || !strings.Contains(text, "key") {
			t.Errorf("%T has the data of a secret, or not its name: %s", m, text)
		}
	}
	_, err := w.trySecret("key", "hunter2")
	if !errdefs.IsAlreadyExists(err) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("a second secret with the name: %v", err)
	}
	w.WantRefusal(err, errdefs.IsAlreadyExists, "secret key already exists", "ctl secret rotate key FILE")
	if _, err := w.GetConfig(w.Ctx(), &controlv1.GetConfigRequest{Ref: x.String()}); !errdefs.IsNotFound(err) {
		t.Errorf("the secret, read as a config: %v, want that it is not found", err)
	}
	config, err := w.GetConfig(w.Ctx(), &controlv1.GetConfigRequest{Ref: "key"})
	if err != nil || string(config.GetConfig().GetData()) != "\xef\xbb\xbfa=b\r\n" {
		t.Errorf("config %v, %v, want its unchanged data", config, err)
	}
}

func TestSecretsAreChecked(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	for _, tt := range []struct{ name, data, want string }{
		{"", "x", "name"}, {"a b", "x", "name"}, {"-a", "x", "name"}, {strings.Repeat("a", 65), "x", "name"},
		{"empty", "", "the data is empty"}, {"big", strings.Repeat("x", 500<<10+1), "at most 512000 (500 KiB)"},
	} {
		if _, err := w.trySecret(tt.name, tt.data); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), tt.want) || len(err.Error()) > 300 {
			t.Errorf("secret %.70q: %v, want %q", tt.name, err, tt.want)
		}
	}
	w.secret("a.b-c_9", strings.Repeat("x", 500<<10))
	largest := 0
	w.Raft.Before = func(tx []byte) error { largest = max(largest, len(tx)); return nil }
	labels := map[string]string{"a": strings.Repeat("x", filespec.MaxFileLabelBytes-1)}
	if _, err := w.CreateConfig(w.Ctx(), &controlv1.CreateConfigRequest{RequestId: newRequestID(), Spec: &modelv1.FileSpec{Name: "big", Labels: labels}, Data: make([]byte, filespec.MaxConfigBytes)}); err != nil {
		t.Errorf("a config with the most data and labels: %v", err)
	}
	if largest > 1<<20 || largest < filespec.MaxConfigBytes {
		t.Errorf("its transaction has %d bytes, want that it fits into a log entry", largest)
	}
}

func TestAServiceRefersToSecretsByID(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	x := w.secret("key", "hunter2")
	tpl := withSecrets("key", x.String(), "key")
	tpl.Secrets[1].Target, tpl.Secrets[1].Mode = "dir/../other", new(uint32(0o400))
	tpl.Secrets[2].Target = "/etc/key"
	service := w.serviceWith("app", tpl)
	var got []string
	for _, r := range w.snapshot().Revision(service, 1).GetTemplate().GetSecrets() {
		got = append(got, fmt.Sprintf("%t %s %s %o", id.Of(r.GetFile()) == x, r.GetName(), r.GetTarget(), r.GetMode()))
	}
	if want := []string{"true key /run/secrets/key 444", "true key /run/secrets/other 400", "true key /etc/key 444"}; !slices.Equal(got, want) {
		t.Errorf("references %q, want %q", got, want)
	}
	_, err := w.tryServiceWith("b", withSecrets("missing"))
	if !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), "secret missing not found") {
		t.Errorf("an unknown secret: %v", err)
	}
	mount := withSecrets("key")
	mount.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/run/secrets/key/"}}
	above, dir, root, dot := withSecrets("key"), withSecrets("key"), withSecrets("key"), withSecrets("key")
	above.Secrets[0].Target, dir.Secrets[0].Target, root.Secrets[0].Target, dot.Secrets[0].Target = "../key", "/etc/", "/", "/etc/."
	for what, tpl := range map[string]*modelv1.TaskTemplate{
		"secret key and secret key have the same target /run/secrets/key": withSecrets("key", "key"), "a mount and secret key have the same target": mount,
		`target "../key": want the path of a file`: above, `secret key: target "/etc/" is a directory: add the name of the file`: dir,
		`target "/" is a directory`: root, `target "/etc/." is a directory`: dot,
	} {
		if _, err := w.tryServiceWith("b", tpl); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), what) {
			t.Errorf("%v, want %q", err, what)
		}
	}
}

func TestTheRefusalToRemoveASecretNamesItsServices(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	x := w.secret("key", "hunter2")
	b, a := w.serviceWith("b", withSecrets("key")), w.serviceWith("a", withSecrets("key"))
	if _, err := w.removeSecret("key"); !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "secret key is in use by services a, b") {
		t.Errorf("removal: %v", err)
	}
	w.replaceTemplate(b, withSecrets())
	if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "a"}); err != nil {
		t.Fatal(err)
	}
	warnings, err := w.removeSecret("key")
	if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], "for a rollback of service b") {
		t.Errorf("removal while only a previous revision uses the secret: %v, %v, want a warning", warnings, err)
	}
	list, err := w.ListSecrets(w.Ctx(), &controlv1.ListSecretsRequest{})
	if err != nil || len(list.GetSecrets()) != 0 {
		t.Errorf("list %v, %v after the removal", list, err)
	}
	if _, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "b", Rollback: true}); err != nil {
		t.Fatalf("a rollback to the removed secret: %v", err)
	}
	if f := w.snapshot().File(x); string(f.GetData()) != "hunter2" {
		t.Errorf("the service has the secret %v, want the former one", f)
	}
	w.secret("key", "next") // the name is free
	for _, service := range []id.ID{a, b} {
		w.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindService, Key: service.Bytes()}}})
	}
	if f := w.snapshot().File(x); f != nil {
		t.Errorf("%v after the end of both services, want it deleted", f)
	}
}

func TestAnUpdateOfASecretCanRequireItsData(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	x := w.secret("key", "hunter2")
	update := func(data string) error {
		_, err := w.UpdateSecret(w.Ctx(), &controlv1.UpdateSecretRequest{
			RequestId: newRequestID(), Ref: "key", Version: w.snapshot().File(x).GetMeta().GetVersion(), SameData: []byte(data)})
		return err
	}
	for _, data := range []string{"hunter3", "hunter22"} {
		if err := update(data); !errdefs.IsInvalidArgument(err) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("other data: %v, want a refusal without the data", err)
		}
	}
	before := w.snapshot().Index()
	if err := update("hunter2"); err != nil || w.snapshot().Index() != before {
		t.Errorf("the same data and labels: error %v, index %d; want no write after index %d", err, w.snapshot().Index(), before)
	}
}

func TestOnlyLabelsOfASecretCanBeUpdated(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	x := w.secret("key", "hunter2")
	update := func(version uint64, spec *modelv1.FileSpec) error {
		_, err := w.UpdateSecret(w.Ctx(), &controlv1.UpdateSecretRequest{RequestId: newRequestID(), Ref: "key", Version: version, Spec: spec})
		return err
	}
	version := w.snapshot().File(x).GetMeta().GetVersion()
	if err := update(version, &modelv1.FileSpec{Name: "other"}); !errdefs.IsNotImplemented(err) {
		t.Errorf("another name: %v", err)
	}
	if err := update(version, &modelv1.FileSpec{Labels: map[string]string{"a": "b"}}); err != nil {
		t.Error(err)
	}
	if err := update(version, &modelv1.FileSpec{}); !errdefs.IsAborted(err) {
		t.Errorf("a change of an old version: %v", err)
	}
	if f := w.snapshot().File(x); f.GetSpec().GetLabels()["a"] != "b" || string(f.GetData()) != "hunter2" {
		t.Errorf("secret %v, want the label and the same data", f)
	}
}
