package control

import (
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestASpellingIsStoredAndReplacesNoTask(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(web())
	step := func(sent, want string) {
		t.Helper()
		if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.DockerSpelling = []byte(sent) }); err != nil {
			t.Fatal(err)
		}
		if svc := w.View("web").GetService(); string(svc.GetDockerSpelling()) != want || svc.GetTarget() != 1 {
			t.Errorf("after %q: spelling %q and revision %d, want %q and 1", sent, svc.GetDockerSpelling(), svc.GetTarget(), want)
		}
	}
	step("two", "two")
	step("", "two")
	if got := discoveredService(w.View("web")).GetService().GetDockerSpelling(); len(got) > 0 {
		t.Errorf("the role discovery sees the spelling %q", got)
	}
	err := w.Update("web", func(req *controlv1.UpdateServiceRequest) {
		req.DockerSpelling = make([]byte, clusterspec.MaxSpelling+1)
	})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "at most 16384", "")
}
