package compromise

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func newExternalCluster(t *testing.T, level uint32, key string) *testCluster {
	t.Helper()
	tc := newTestCluster(t)
	tc.edit(func(c *modelv1.Cluster) { c.FeatureLevel, c.Root.Key = level, nil })
	tc.useCA("https://ca", key)
	return tc
}

func (tc *testCluster) useCA(url, key string) {
	tc.edit(func(c *modelv1.Cluster) { c.Root.External = []*modelv1.ExternalCA{{Url: url, AuthKey: []byte(key)}} })
}

// recoverFrom runs the recovery from manager n. meanwhile runs before the data key is replaced.
func (tc *testCluster) recoverFrom(n byte, meanwhile func()) {
	tc.Helper()
	tc.begin(n, &controlv1.CondemnNodeRequest{})
	tc.demote(n)
	tc.runSteps(stepDataKey)
	meanwhile()
	tc.replaceDataKey()
	tc.runSteps(0)
}

func (tc *testCluster) wantExposed(when string, want bool) {
	tc.Helper()
	if got := ExposedCAs(tc.cluster()); len(got) > 0 != want {
		tc.Errorf("%s: the exposed CAs are %v, want one: %v", when, got, want)
	}
}

func TestAnExternalCAIsExposedWhileItHasAKnownKey(t *testing.T) {
	t.Parallel()
	tc := newExternalCluster(t, featurelevel.Seventh, "stolen key")
	tc.wantExposed("before a compromise", false)
	tc.recoverFrom(2, func() { tc.useCA("https://ca", "early key") })
	end := tc.cluster().GetCondemned()
	if stored, _ := proto.Marshal(end); !end.GetRootKept() || len(end.GetExposedCas()) != 1 || bytes.Contains(stored, []byte(" key")) {
		t.Errorf("the result is %v, want the kept root, the exposed CA and no key", end)
	}
	if got := View(tc.cluster(), &controlv1.RootView{}).GetCondemned().GetKnownAccess(); len(got) > 0 {
		t.Errorf("the view has the digests %x", got)
	}
	tc.wantExposed("with a key that the manager could still read", true)
	tc.useCA("https://ca", "new key")
	tc.wantExposed("with a new key", false)
	tc.useCA("https://ca", "")
	tc.wantExposed("without a key", true)
	tc.useCA("https://ca", "new key")
	tc.recoverFrom(3, func() {})
	tc.useCA("https://other", "stolen key")
	tc.wantExposed("with the key from an earlier recovery at another address", true)
	tc.edit(func(c *modelv1.Cluster) {
		c.Root.Rotation = &modelv1.RootRotation{From: &modelv1.RootKey{Certificate: []byte("first"), External: c.GetRoot().GetExternal()}}
		c.Root.Certificates, c.Root.External, c.Root.Key = [][]byte{[]byte("own"), []byte("first")}, nil, []byte("s")
	})
	tc.wantExposed("while the swarm leaves the CA", true)
	tc.edit(func(c *modelv1.Cluster) { c.Root.Rotation = nil })
	tc.wantExposed("after the swarm has left the CA", false)
}

func TestAnExternalCAWithoutAKeyIsExposedUntilItGetsOne(t *testing.T) {
	t.Parallel()
	tc := newExternalCluster(t, featurelevel.Seventh, "")
	tc.recoverFrom(2, func() {})
	tc.useCA("https://other", "")
	if got := ExposedCAs(tc.cluster()); len(got) != 1 || !got[0].GetWithoutKey() {
		t.Errorf("the exposed CAs are %v, want one without a key", got)
	}
	tc.useCA("https://ca", "new key")
	tc.wantExposed("with a key", false)
	tc.useCA("https://ca", "")
	tc.edit(func(c *modelv1.Cluster) { c.Root.Certificates = [][]byte{[]byte("another root")} })
	tc.wantExposed("with another root", false)
}

func TestARecoveryBelowLevel7StoresNoNewField(t *testing.T) {
	t.Parallel()
	tc := newExternalCluster(t, featurelevel.Floor, "stolen key")
	tc.recoverFrom(2, func() {})
	if end := tc.cluster().GetCondemned(); end.GetRootKept() || len(end.GetKnownAccess())+len(end.GetExposedCas()) > 0 {
		t.Errorf("the result is %v, want no field of level 7", end)
	}
}
