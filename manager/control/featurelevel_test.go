package control

import (
	"errors"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAServiceKeepsItsDefaultsUntilTheLatestAreRequested(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(web())
	if got := w.View("web").GetTemplate().GetDefaults(); got != 0 {
		t.Fatalf("defaults at feature level 1 = %d, want 0, the only ones that agents of the first release support", got)
	}
	w.RaiseToLevelTwo()
	later := web()
	later.Spec.Name = "later"
	w.Create(later)
	if got := w.View("later").GetTemplate().GetDefaults(); got != 1 {
		t.Errorf("defaults of a service created at feature level 2 = %d, want 1", got)
	}
	change := func(latest bool) *controlv1.UpdateServiceResponse {
		v := w.View("web")
		tpl := v.GetTemplate()
		resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
			RequestId: newRequestID(), Ref: "web", Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(),
			LatestDefaults: latest,
			Template:       &modelv1.TaskTemplate{Container: tpl.GetContainer(), Force: tpl.GetForce() + 1, Defaults: 77},
		})
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	if resp := change(false); len(resp.GetDefaultsChanged()) > 0 || w.View("web").GetTemplate().GetDefaults() != 0 {
		t.Errorf("an update changed the defaults to %d (%q), want them kept", w.View("web").GetTemplate().GetDefaults(), resp.GetDefaultsChanged())
	}
	resp := change(true)
	if got := w.View("web").GetTemplate().GetDefaults(); got != 1 || len(resp.GetDefaultsChanged()) == 0 {
		t.Errorf("defaults = %d, changes %q; want 1 and a list of changes", got, resp.GetDefaultsChanged())
	}
	if resp := change(true); len(resp.GetDefaultsChanged()) > 0 {
		t.Errorf("a second request for the latest defaults reports the changes %q, want none", resp.GetDefaultsChanged())
	}
	snap := w.snapshot()
	svc := snap.ServiceByName("web")
	if got := snap.Revision(idOf(svc.GetId()), svc.GetTarget()).GetFeatureLevel(); got != 2 {
		t.Errorf("the revision needs feature level %d, want 2", got)
	}
}

func TestTheLatestDefaultsCanBeRequestedAlone(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(web())
	w.RaiseToLevelTwo()
	v := w.View("web")
	if _, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
		RequestId: newRequestID(), Ref: "web", Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(), LatestDefaults: true,
	}); err != nil {
		t.Fatal(err)
	}
	now := w.View("web")
	if now.GetTemplate().GetDefaults() != 1 || now.GetTemplate().GetContainer().GetImage() != v.GetTemplate().GetContainer().GetImage() {
		t.Errorf("template = %v, want the previous one with the latest defaults", now.GetTemplate())
	}
}

func TestARevisionAboveTheClustersLevelIsRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(web())
	v := w.View("web")
	_, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
		RequestId: newRequestID(), Ref: "web", Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(), LatestDefaults: true,
	})
	if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "the latest defaults needs feature level 2") {
		t.Errorf("latest defaults at feature level 1: got error %v, want FailedPrecondition", err)
	}
	err = w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Init = true })
	if !errdefs.IsFailedPrecondition(err) || !strings.Contains(rpc.HintOf(err), "--feature-level latest") {
		t.Errorf("revision at feature level 1: got error %v (hint %q), want FailedPrecondition with a command as hint", err, rpc.HintOf(err))
	}
}

func TestFeatureLevelStatusListsOutdatedNodes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	member := func(n byte, level uint32, since int64) {
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{
			RaftId: uint64(n), Node: num(n).Bytes(), Address: "a:1", Voter: true, FeatureLevel: level, FeatureLevelSince: since,
		}}})
	}
	status := func() *controlv1.FeatureLevelStatus {
		resp, err := w.GetCluster(w.Ctx(), &controlv1.GetClusterRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return resp.GetFeatureLevel()
	}
	member(1, 2, 5)
	if s := status(); s.GetLevel() != 1 || s.GetAvailable() != 1 || len(s.GetManagersBelow()) != 1 || s.GetManagersBelow()[0].GetHostname() != "dev02" || s.GetRaisedAt() != 0 {
		t.Errorf("status = %v, want level 1 because of dev02", s)
	}
	member(2, 2, 7)
	if s := status(); s.GetAvailable() != 2 || len(s.GetManagersBelow()) != 0 || s.GetRaisedAt() != 7+24*3600*1e9 {
		t.Errorf("status = %v, want level 2 available, to be raised one day after time 7", s)
	}
	resp, err := w.Server.RaiseFeatureLevel(w.Ctx(), &controlv1.RaiseFeatureLevelRequest{RequestId: newRequestID()})
	if err != nil || resp.GetLevel() != 2 || status().GetLevel() != 2 {
		t.Errorf("RaiseFeatureLevel = %v, error %v; want level 2", resp, err)
	}
	if s := status(); s.GetNodesBelowCount() != 2 || len(s.GetNodesBelow()) != 2 {
		t.Errorf("status = %v, want the two nodes whose agents have not reported level 2", s)
	}
}

// TestAWorkerOfAnOlderVersionCannotBecomeAManager: the managers would refuse it again and again, and the promotion would
// never end.
func TestAWorkerOfAnOlderVersionCannotBecomeAManager(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Node(2, worker)
	describe := func(version string, level uint32) {
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: num(2).Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev02", Version: version, FeatureLevel: level},
		}}})
	}
	promote := func(role modelv1.Role) error {
		_, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev02", Role: role.Enum()})
		return err
	}
	describe("0.1.0", 0)
	if err := errors.Join(promote(manager), promote(worker)); err != nil {
		t.Errorf("at feature level 1: %v", err)
	}
	w.RaiseToLevelTwo()
	w.WantRefusal(promote(manager), errdefs.IsFailedPrecondition, "node dev02 cannot become a manager: it runs version 0.1.0, and the swarm uses feature level 2", "install the version of the managers")
	describe("0.2.0", 2)
	if err := promote(manager); err != nil {
		t.Errorf("after its upgrade: %v", err)
	}
}

func TestHealthCheckNeedsTheFeatureLevel(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	req.Template.Container.Health = &modelv1.HealthCheck{Test: []string{"NONE"}}
	_, err := w.CreateService(w.Ctx(), req)
	if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "the setting container.health needs feature level 2, and the swarm is at level 1") || rpc.HintOf(err) != rpc.FeatureLevelHint {
		t.Errorf("at feature level 1: %v, want a refusal with a hint", err)
	}
	w.RaiseToLevelTwo()
	w.Create(req)
}

func TestSettingsForNameResolutionNeedTheFeatureLevel(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	req.Template.Container.Dns = &modelv1.DNSConfig{Options: []string{"rotate"}}
	_, err := w.CreateService(w.Ctx(), req)
	if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "the setting container.dns needs feature level 2, and the swarm is at level 1") || rpc.HintOf(err) != rpc.FeatureLevelHint {
		t.Errorf("at feature level 1: %v, want a refusal with a hint", err)
	}
	w.RaiseToLevelTwo()
	w.Create(req)
}

func TestATakenNameIsRefusedBeforeTheFeatureLevel(t *testing.T) {
	t.Parallel()
	w, again := newWorld(t, 1), web()
	w.Create(web())
	again.Template.Container.Init = true
	_, err := w.CreateService(w.Ctx(), again)
	w.WantRefusal(err, errdefs.IsAlreadyExists, "service web already exists", "")
}
