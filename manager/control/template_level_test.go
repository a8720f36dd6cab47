package control

import (
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAConditionInAPlaceholderWaitsForTheFourthLevelAndItsAgents(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	raise := func(level uint32) {
		w.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: level}}})
	}
	req := web()
	req.Template.Container.Env = []string{`ROLE={{if eq .Task.Slot "1"}}primary{{else}}replica{{end}}`}
	raise(featurelevel.Third)
	_, err := w.CreateService(w.Ctx(), req)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "a placeholder with if or with needs feature level 4, and the swarm is at level 3", "--feature-level latest")
	raise(featurelevel.Fourth)
	w.Create(req)
	if got := w.Snapshot().Revision(idOf(w.View("web").GetService().GetId()), 1).GetFeatureLevel(); got != featurelevel.Fourth {
		t.Errorf("the revision needs agents of level %d, want 4", got)
	}
}

func TestSettingsThatVersion01AcceptsAreStoredBelowTheFourthLevelAndWaitForTheirAgents(t *testing.T) {
	t.Parallel()
	for name, set := range map[string]func(*modelv1.ContainerSpec){
		"host-gateway":        func(c *modelv1.ContainerSpec) { c.Hosts = []string{"host-gateway gw"} },
		"an empty entrypoint": func(c *modelv1.ContainerSpec) { c.Command = []string{""} },
	} {
		w := newWorld(t, 1)
		w.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Third}}})
		req := web()
		set(req.GetTemplate().GetContainer())
		if got := w.Snapshot().FeatureLevel(); got != featurelevel.Third {
			t.Fatalf("the swarm is at level %d, want 3", got)
		}
		service := w.Create(req)
		if got := w.Snapshot().Revision(service, 1).GetFeatureLevel(); got != featurelevel.Fourth {
			t.Errorf("%s: the revision needs agents of level %d, want 4", name, got)
		}
	}
}

// TestASettingThatAnOlderLeaderHasStoredBlocksNoOtherChange: a leader stores the fields that it does not know.
func TestASettingThatAnOlderLeaderHasStoredBlocksNoOtherChange(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	c := proto.CloneOf(w.Snapshot().Cluster())
	c.Spec = &modelv1.ClusterSpec{DrainDeadline: int64(time.Minute)}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	update := func(spec *modelv1.ClusterSpec) error {
		_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: spec})
		return err
	}
	if err := update(&modelv1.ClusterSpec{DrainDeadline: int64(time.Minute), TaskHistory: 2}); err != nil {
		t.Errorf("a change of another setting: %v", err)
	}
	w.WantRefusal(update(&modelv1.ClusterSpec{DrainDeadline: int64(time.Hour)}), errdefs.IsFailedPrecondition, "a deadline for drains needs feature level 4", "")
	if err := update(&modelv1.ClusterSpec{}); err != nil {
		t.Errorf("a reset of the setting: %v", err)
	}
}
