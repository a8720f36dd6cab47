package control

import (
	"errors"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAServiceKeepsItsDefaultsUntilTheLatestAreRequested(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.storeWithoutDefaults("web")
	later := web()
	later.Spec.Name = "later"
	w.Create(later)
	if got := w.View("later").GetTemplate().GetDefaults(); got != 1 {
		t.Errorf("defaults of a new service = %d, want 1", got)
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
}

func TestTheLatestDefaultsCanBeRequestedAlone(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.storeWithoutDefaults("web")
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
	member(1, 7, 5)
	if s := status(); s.GetLevel() != 6 || s.GetAvailable() != 6 || len(s.GetManagersBelow()) != 1 || s.GetManagersBelow()[0].GetHostname() != "dev02" || s.GetRaisedAt() != 0 {
		t.Errorf("status = %v, want level 6 because of dev02", s)
	}
	member(2, 7, 7)
	if s := status(); s.GetAvailable() != 7 || len(s.GetManagersBelow()) != 0 || s.GetRaisedAt() != 7+24*3600*1e9 {
		t.Errorf("status = %v, want level 7 available, to be raised one day after time 7", s)
	}
	resp, err := w.Server.RaiseFeatureLevel(w.Ctx(), &controlv1.RaiseFeatureLevelRequest{RequestId: newRequestID()})
	if err != nil || resp.GetLevel() != 7 || status().GetLevel() != 7 {
		t.Errorf("RaiseFeatureLevel = %v, error %v; want level 7", resp, err)
	}
	if s := status(); s.GetNodesBelowCount() != 2 || len(s.GetNodesBelow()) != 2 {
		t.Errorf("status = %v, want the two nodes whose agents have not reported level 7", s)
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
	describe("0.4.0", featurelevel.Floor)
	if err := errors.Join(promote(manager), promote(worker)); err != nil {
		t.Errorf("at the floor: %v", err)
	}
	w.raiseToSeventh()
	w.WantRefusal(promote(manager), errdefs.IsFailedPrecondition, "node dev02 cannot become a manager: it runs version 0.4.0, and the swarm uses feature level 7", "install the version of the managers")
	describe("0.5.0", featurelevel.Seventh)
	if err := promote(manager); err != nil {
		t.Errorf("after its upgrade: %v", err)
	}
}

func (w *world) raiseToSeventh() {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Seventh}}})
}

// storeWithoutDefaults creates a service with version 0 of the container defaults, as the first release has stored it.
func (w *world) storeWithoutDefaults(name string) {
	w.Helper()
	req := web()
	req.Spec.Name = name
	w.EditStoredTemplate(w.Create(req), func(t *modelv1.TaskTemplate) { t.Defaults = 0 })
}

// TestANewRevisionNeedsAnAgentAtTheFloor: a manager that was downgraded accepts older agents, and must not give them the revision.
func TestANewRevisionNeedsAnAgentAtTheFloor(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	service := w.Create(web())
	run, err := w.RunService(w.Ctx(), &controlv1.RunServiceRequest{RequestId: newRequestID(), Ref: "web"})
	if err != nil {
		t.Fatal(err)
	}
	for name, x := range map[string]id.ID{"service": service, "one-off job": id.Of(run.GetId())} {
		if got := w.snapshot().Revision(x, 1).GetFeatureLevel(); got != featurelevel.Floor {
			t.Errorf("the revision of the %s needs agents of level %d, want %d", name, got, featurelevel.Floor)
		}
	}
}

func TestASettingAboveTheLevelOfTheSwarmIsRefusedAndThenWaitsForItsAgents(t *testing.T) {
	t.Parallel()
	w, req := newWorld(t, 1), web()
	req.Template.Container.Mounts = []*modelv1.Mount{
		{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data", VolumeOptions: map[string]string{"sharing": "all"}},
	}
	_, err := w.CreateService(w.Ctx(), req)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "the volume option sharing needs feature level 7, and the swarm is at level 6", rpc.FeatureLevelHint)
	w.raiseToSeventh()
	if got := w.Create(req); w.snapshot().Revision(got, 1).GetFeatureLevel() != featurelevel.Seventh {
		t.Errorf("got %v, want a revision for agents of level 7", w.snapshot().Revision(got, 1))
	}
}

func TestTheCheckOfTheSwarmAsksForTheRiseThatTurnsOnTheCheckOfAddresses(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	asks := func() bool {
		resp, err := w.CheckSwarm(w.Ctx(), &controlv1.CheckSwarmRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return strings.Contains(resp.String(), "the swarm is at feature level")
	}
	atFloor := asks()
	if w.ReopenBelowFloor(3); atFloor || !asks() {
		t.Errorf("the check asks for the rise at the floor: %v, and below: %v; want false and true", atFloor, asks())
	}
}

// TestOnlyChangedSettingsCountForTheLevel: a leader of the previous release stores the settings that it does not know.
func TestOnlyChangedSettingsCountForTheLevel(t *testing.T) {
	t.Parallel()
	got := changedSettings(&modelv1.ClusterSpec{DrainDeadline: 1, Lease: 1}, &modelv1.ClusterSpec{DrainDeadline: 1, Lease: 2, TaskHistory: 3})
	if want := (&modelv1.ClusterSpec{Lease: 2, TaskHistory: 3}); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
