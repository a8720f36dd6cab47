package control

import (
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

func TestASecretVariableNeedsLevelFiveAndItsSecret(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	w.secret("pw", "hunter2")
	tpl := withSecrets("pw")
	tpl.Container.Env = []string{`DB={{if true}}{{secret "pw"}}{{end}}`} // the condition alone needs level 4
	_, err := w.tryServiceWith("web", tpl)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "a secret in a variable needs feature level 5", rpc.FeatureLevelHint)
	w.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Fifth}}})
	web, err := w.tryServiceWith("web", tpl)
	if got := w.Snapshot().Revision(web, 1).GetFeatureLevel(); err != nil || got != featurelevel.Fifth {
		t.Fatalf("got %v and a revision for agents of level %d, want level 5", err, got)
	}
	err = w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template, tpl.Secrets = tpl, nil })
	w.WantRefusal(err, errdefs.IsInvalidArgument, `env DB: the service has no secret with the target "pw"`, "")
}
