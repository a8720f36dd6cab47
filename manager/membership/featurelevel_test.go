package membership

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// describes sets the version that the agent of node n reports.
func (f *fixture) describes(n byte, version string, level uint32) {
	f.t.Helper()
	f.do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: nodeN(n).Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev0" + string('0'+n), Version: version, FeatureLevel: level},
	}}})
}

// upgradable returns a cluster at the given level with managers 1 and 2, which support no higher one.
func upgradable(t *testing.T, level uint32) *fixture {
	f := newFixture(t)
	f.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: nodeN(9).Bytes(), FeatureLevel: level}}})
	f.node(2, modelv1.Role_ROLE_MANAGER)
	f.do(putMember(&modelv1.Member{RaftId: 2, Node: nodeN(2).Bytes(), Address: "10.0.0.2:2377", Voter: true, FeatureLevel: level}))
	f.describes(1, "old", level)
	f.describes(2, "old", level)
	return f
}

func TestTheLevelIsRaisedADayAfterTheLastManagerWasUpgraded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := upgradable(t, 1)
		// after returns the level after d. The leader calls UpdateFeatureLevel after each change
		// and at intervals.
		after := func(d time.Duration) uint32 {
			t.Helper()
			for range d / time.Hour {
				if err := f.UpdateFeatureLevel(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Hour)
			}
			if err := f.UpdateFeatureLevel(t.Context()); err != nil {
				t.Fatal(err)
			}
			return f.store.Snapshot().FeatureLevel()
		}

		f.describes(1, "v2", 2)
		if got := after(48 * time.Hour); got != 1 {
			t.Fatalf("with one manager of the old version the level is %d, want 1", got)
		}
		f.describes(2, "v2", 2)
		if got := after(23 * time.Hour); got != 1 {
			t.Errorf("after 23 hours the level is %d, want 1", got)
		}
		f.describes(2, "v1", 0) // a downgrade by one version
		if got := after(48 * time.Hour); got != 1 {
			t.Errorf("with a downgraded manager the level is %d, want 1", got)
		}
		f.describes(2, "v2", 2)
		// Log time advances by itself here, at nine tenths of the clock's speed.
		if got := after(27 * time.Hour); got != 2 {
			t.Errorf("a day after all were upgraded the level is %d, want 2", got)
		}
	})
}

func TestAnOperatorRaisesTheLevelAtOnce(t *testing.T) {
	t.Parallel()
	for old := featurelevel.Floor; old < version.FeatureLevel; old++ {
		f := upgradable(t, old)
		if level, unchanged, err := f.RaiseFeatureLevel(t.Context(), false); level != old || !unchanged || err != nil {
			t.Errorf("before the upgrade: level %d, unchanged %v, %v; want %d, unchanged", level, unchanged, err, old)
		}
		f.describes(1, "new", old+1)
		_, _, err := f.RaiseFeatureLevel(t.Context(), false)
		if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "dev02") || !strings.Contains(rpc.HintOf(err), "upgrade") {
			t.Errorf("with dev02 not upgraded: %v (hint %q), want a refusal that names it", err, rpc.HintOf(err))
		}
		f.describes(2, "new", old+1)
		if level, unchanged, err := f.RaiseFeatureLevel(t.Context(), false); level != old+1 || unchanged || err != nil {
			t.Errorf("after the upgrade: level %d, unchanged %v, %v; want %d", level, unchanged, err, old+1)
		}
	}
}
