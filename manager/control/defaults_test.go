package control

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (w *world) setContainerDefaults(n uint32) error {
	_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: &modelv1.ClusterSpec{ContainerDefaults: n}})
	return err
}

// askForLatestDefaults updates a service as --defaults latest does.
func (w *world) askForLatestDefaults(ref string) *controlv1.UpdateServiceResponse {
	w.Helper()
	svc := w.View(ref).GetService()
	resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
		RequestId: newRequestID(), Ref: ref, Version: svc.GetMeta().GetVersion(), Spec: svc.GetSpec(), LatestDefaults: true,
	})
	if err != nil {
		w.Fatal(err)
	}
	return resp
}

func TestTheLatestDefaultsHaveADescription(t *testing.T) {
	t.Parallel()
	if got := len(defaultsChanges) - 1; got != int(clusterspec.LatestDefaults) {
		t.Errorf("the last description is that of version %d, want %d", got, clusterspec.LatestDefaults)
	}
}

func TestAnUpgradedSwarmKeepsItsContainerDefaultsUntilTheyAreSet(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	set := func(n uint32) {
		t.Helper()
		if err := w.setContainerDefaults(n); err != nil {
			t.Fatal(err)
		}
	}
	create := func(name string) {
		req := web()
		req.Spec.Name = name
		w.Create(req)
	}
	want := func(name string, defaults uint32) {
		t.Helper()
		svc := w.snapshot().ServiceByName(name)
		if r := w.snapshot().Revision(id.Of(svc.GetId()), svc.GetTarget()); r.GetTemplate().GetDefaults() != defaults {
			t.Errorf("%s has defaults %d, want %d", name, r.GetTemplate().GetDefaults(), defaults)
		}
	}
	w.WantRefusal(w.setContainerDefaults(clusterspec.LatestDefaults+1), errdefs.IsInvalidArgument, "container defaults 4: at most 3", "")

	create("before")
	if got := w.askForLatestDefaults("before").GetWarnings(); len(got) != 1 || !strings.Contains(got[0], "ctl swarm update --container-defaults latest") {
		t.Errorf("warnings %q, want the command that changes the defaults of the swarm", got)
	}
	set(2)
	set(0) // from a client that does not know the setting
	create("after")
	want("before", 1)
	want("after", 2)

	if resp := w.askForLatestDefaults("before"); !strings.Contains(strings.Join(resp.GetDefaultsChanged(), "\n"), "setuid") {
		t.Errorf("the answer is %v, want the changes of version 2", resp)
	}
	want("before", 2)

	set(1)
	create("strict")
	w.askForLatestDefaults("after")
	want("strict", 1)
	want("after", 2)
}

func TestAServiceGetsTheHelperForChecksOnlyOnRequest(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	if err := w.setContainerDefaults(2); err != nil {
		t.Fatal(err)
	}
	w.Create(web())
	want := func(defaults uint32) {
		t.Helper()
		svc := w.snapshot().ServiceByName("web")
		if r := w.snapshot().Revision(id.Of(svc.GetId()), svc.GetTarget()); r.GetTemplate().GetDefaults() != defaults {
			t.Errorf("got defaults %d, want %d", r.GetTemplate().GetDefaults(), defaults)
		}
	}
	if got := w.askForLatestDefaults("web").GetWarnings(); len(got) != 1 || !strings.Contains(got[0], "makes version 3 available") {
		t.Errorf("warnings %q, want one about version 3", got)
	}
	if err := w.setContainerDefaults(3); err != nil {
		t.Fatal(err)
	}
	if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Hostname = "shop" }); err != nil {
		t.Fatal(err)
	}
	want(2)
	if got := w.askForLatestDefaults("web").GetDefaultsChanged(); len(got) != 1 || !strings.Contains(got[0], "--no-health-helper") {
		t.Errorf("the changes are %q, want only the helper", got)
	}
	want(3)
}

func TestNoNewPrivilegesOutlastsNewerDefaults(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	req.Template.Container.NoNewPrivileges = true
	w.Create(req)
	if err := w.setContainerDefaults(2); err != nil {
		t.Fatal(err)
	}
	w.askForLatestDefaults("web")
	if got := w.View("web").GetTemplate(); got.GetDefaults() != 2 || !got.GetContainer().GetNoNewPrivileges() {
		t.Errorf("the template is %v, want defaults 2 and still no new privileges", got)
	}
}
