package control

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (w *world) raiseTo(level uint32) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: level}}})
}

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
	want := func(name string, defaults, level uint32) {
		t.Helper()
		svc := w.snapshot().ServiceByName(name)
		if r := w.snapshot().Revision(idOf(svc.GetId()), svc.GetTarget()); r.GetTemplate().GetDefaults() != defaults || r.GetFeatureLevel() != level {
			t.Errorf("%s has defaults %d for agents of level %d, want %d and %d", name, r.GetTemplate().GetDefaults(), r.GetFeatureLevel(), defaults, level)
		}
	}
	w.raiseTo(featurelevel.Second)
	w.WantRefusal(w.setContainerDefaults(2), errdefs.IsFailedPrecondition, "container defaults needs feature level 3", rpc.FeatureLevelHint)
	w.raiseTo(featurelevel.Third)
	w.WantRefusal(w.setContainerDefaults(clusterspec.LatestDefaults+1), errdefs.IsInvalidArgument, "container defaults 4: at most 3", "")

	create("before")
	if got := w.askForLatestDefaults("before").GetWarnings(); len(got) != 1 || !strings.Contains(got[0], "ctl swarm update --container-defaults latest") {
		t.Errorf("warnings %q, want the command that changes the defaults of the swarm", got)
	}
	set(2)
	set(0) // from a client that does not know the setting
	create("after")
	want("before", 1, featurelevel.Second)
	want("after", 2, featurelevel.Third)

	if resp := w.askForLatestDefaults("before"); len(resp.GetWarnings()) > 0 || !strings.Contains(strings.Join(resp.GetDefaultsChanged(), "\n"), "setuid") {
		t.Errorf("the answer is %v, want the changes of version 2 and no warning", resp)
	}
	want("before", 2, featurelevel.Third)

	set(1)
	create("strict")
	w.askForLatestDefaults("after")
	want("strict", 1, featurelevel.Second)
	want("after", 2, featurelevel.Third)
}

func TestAServiceGetsTheHelperForChecksOnlyAtLevelSixAndOnRequest(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.raiseTo(featurelevel.Fifth)
	if err := w.setContainerDefaults(2); err != nil {
		t.Fatal(err)
	}
	w.Create(web())
	want := func(defaults, level uint32) {
		t.Helper()
		svc := w.snapshot().ServiceByName("web")
		if r := w.snapshot().Revision(idOf(svc.GetId()), svc.GetTarget()); r.GetTemplate().GetDefaults() != defaults || r.GetFeatureLevel() != level {
			t.Errorf("got defaults %d for agents of level %d, want %d and %d", r.GetTemplate().GetDefaults(), r.GetFeatureLevel(), defaults, level)
		}
	}
	w.WantRefusal(w.setContainerDefaults(3), errdefs.IsFailedPrecondition, "version 3 of the container defaults needs feature level 6", rpc.FeatureLevelHint)
	if got := w.askForLatestDefaults("web").GetWarnings(); len(got) > 0 {
		t.Errorf("warnings %q, want none about a version that the swarm cannot have", got)
	}
	w.raiseTo(featurelevel.Sixth)
	if got := w.askForLatestDefaults("web").GetWarnings(); len(got) != 1 || !strings.Contains(got[0], "makes version 3 available") {
		t.Errorf("warnings %q, want one about version 3", got)
	}
	if err := w.setContainerDefaults(3); err != nil {
		t.Fatal(err)
	}
	if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Hostname = "shop" }); err != nil {
		t.Fatal(err)
	}
	want(2, featurelevel.Third)
	if got := w.askForLatestDefaults("web").GetDefaultsChanged(); len(got) != 1 || !strings.Contains(got[0], "--no-health-helper") {
		t.Errorf("the changes are %q, want only the helper", got)
	}
	want(3, featurelevel.Sixth)
}

func TestNoNewPrivilegesIsStoredFromLevelThree(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.raiseTo(featurelevel.Second)
	req := web()
	req.Template.Container.NoNewPrivileges = true
	w.Create(req)
	forbid := func(revision uint64, stored bool) {
		t.Helper()
		if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.NoNewPrivileges = true }); err != nil {
			t.Fatal(err)
		}
		if v := w.View("web"); v.GetService().GetTarget() != revision || v.GetTemplate().GetContainer().GetNoNewPrivileges() != stored {
			t.Errorf("revision %d is %v, want revision %d with no_new_privileges %t", v.GetService().GetTarget(), v.GetTemplate(), revision, stored)
		}
	}
	forbid(1, false)
	w.raiseTo(featurelevel.Third)
	forbid(2, true)
	if err := w.setContainerDefaults(2); err != nil {
		t.Fatal(err)
	}
	w.askForLatestDefaults("web")
	if got := w.View("web").GetTemplate(); got.GetDefaults() != 2 || !got.GetContainer().GetNoNewPrivileges() {
		t.Errorf("the template is %v, want defaults 2 and still no new privileges", got)
	}
}
