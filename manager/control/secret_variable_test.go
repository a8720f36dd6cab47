package control

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestASecretVariableNeedsItsSecret(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	w.secret("pw", "hunter2")
	tpl := withSecrets("pw")
	tpl.Container.Env = []string{`DB={{if true}}{{secret "pw"}}{{end}}`}
	w.serviceWith("web", tpl)
	err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template, tpl.Secrets = tpl, nil })
	w.WantRefusal(err, errdefs.IsInvalidArgument, `env DB: the service has no secret with the target "pw"`, "")
}

func TestARotationToDataThatAVariableCannotHoldDoesNotStart(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	for _, name := range []string{"plain", "escaped", "file"} {
		w.secret(name, "one")
	}
	tpl := withSecrets("file", "escaped", "plain")
	tpl.Container.Env = []string{`A={{secret "plain"}}`, `B={{secret "escaped" | urlquery}}`}
	w.serviceWith("web", tpl)
	rotate := func(ref, data string) error {
		_, err := w.RotateSecret(w.Ctx(), &controlv1.RotateSecretRequest{RequestId: newRequestID(), Ref: ref, Data: []byte(data)})
		return err
	}
	const utf16 = "t\x00w\x00o\x00"
	w.WantRefusal(rotate("plain", utf16), errdefs.IsInvalidArgument, "secret plain cannot be rotated: service web: env A: the value has a NUL byte", "UTF-16")
	w.WantRefusal(rotate("plain", strings.Repeat("x", 65<<10)), errdefs.IsInvalidArgument, "service web: env A: ", "")
	for ref, data := range map[string]string{"plain": "two", "escaped": utf16, "file": utf16} {
		if err := rotate(ref, data); err != nil {
			t.Errorf("rotate %s to %q: %v", ref, data, err)
		}
	}
}

func TestASupplierLearnsNoServiceOrVariableFromRefusedData(t *testing.T) {
	t.Parallel()
	w, supplier := newSupplierWorld(t, "key")
	w.secret("key", "one")
	tpl := withSecrets("key")
	tpl.Container.Env = []string{`hidden={{secret "key"}}`}
	w.serviceWith("hidden", tpl)
	_, err := w.rotateIfChanged(supplier, "key", "t\x00")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "secret key cannot be rotated: a variable of a service cannot hold this data", "UTF-16")
	if err != nil && strings.Contains(err.Error(), "hidden") {
		t.Errorf("got %v, want no name of a service or variable", err)
	}
}
