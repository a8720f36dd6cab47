package rootca

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (tc *testCluster) editCluster(change func(*modelv1.Cluster)) {
	c := proto.CloneOf(tc.store.Snapshot().Cluster())
	change(c)
	tc.put(c)
}

func (tc *testCluster) raiseLevel() {
	tc.do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Seventh}}})
}

// addUser adds a user with a certificate of the signing root, and returns a function that reports whether the managers accept it.
func (tc *testCluster) addUser(name string) (isAccepted func() bool) {
	u := &modelv1.User{Id: id.New().Bytes(), Name: name, Current: tc.cert(1, tc.root().GetCertificates()[0])}
	tc.do(&logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: u}})
	return func() bool { return store.AcceptsUserIssuer(tc.root(), u.GetCurrent().GetIssuer()) }
}

// renewNodes lets the only node follow the rotation, and returns the names for which the rotation still waits.
func (tc *testCluster) renewNodes() (awaited []string) {
	if tc.root().GetRotation().GetPhase() == phaseTrust {
		tc.trust(1)
		tc.step()
	}
	tc.follow(1)
	if tc.step(); tc.root().GetRotation() == nil {
		return nil
	}
	for _, s := range progress(tc.store.Snapshot(), tc.now).stragglers {
		awaited = append(awaited, s.GetName())
	}
	return awaited
}

func TestWhichRotationsWaitForAUser(t *testing.T) {
	t.Parallel()
	routine, ending := &controlv1.RotateRootRequest{}, &controlv1.RotateRootRequest{OnStraggler: quarantinePolicy}
	begin := func(tc *testCluster, msg *controlv1.RotateRootRequest) { tc.must(tc.begin(proto.CloneOf(msg))) }
	abort := func(tc *testCluster) {
		tc.editCluster(func(c *modelv1.Cluster) { tc.must(Abort(c, &controlv1.AbortRootRotationRequest{}, tc.now.UnixNano())) })
	}
	for name, tt := range map[string]struct {
		start func(*testCluster)
		waits bool
	}{
		"routine":                   {func(tc *testCluster) { begin(tc, routine) }, false},
		"routine, then quarantine":  {func(tc *testCluster) { begin(tc, routine); begin(tc, ending) }, false},
		"quarantine":                {func(tc *testCluster) { begin(tc, ending) }, true},
		"quarantine, then replaced": {func(tc *testCluster) { begin(tc, ending); begin(tc, &controlv1.RotateRootRequest{Replace: true}) }, true},
		"quarantine, then aborted":  {func(tc *testCluster) { begin(tc, ending); abort(tc) }, false},
		"recovery, with the policy wait": {func(tc *testCluster) {
			tc.editCluster(func(c *modelv1.Cluster) { c.Condemnation = &modelv1.Condemnation{} })
			begin(tc, routine)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tc := newTestCluster(t, 1, 0)
			tc.raiseLevel()
			isAccepted := tc.addUser("ann")
			begin(tc, routine)
			tc.renewNodes() // the root of ann is an ancestor now
			tt.start(tc)
			if awaited := tc.renewNodes(); (len(awaited) > 0) != tt.waits || !isAccepted() {
				t.Errorf("the rotation waits for %v, and ann is accepted: %v; want a wait: %v", awaited, isAccepted(), tt.waits)
			}
		})
	}
}

func TestAUserWhoWasLockedOutBeforeTheSeventhLevelStaysOut(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 1, 0)
	isAccepted := tc.addUser("ann")
	tc.must(tc.begin(&controlv1.RotateRootRequest{}))
	if awaited := tc.renewNodes(); len(awaited) != 1 {
		t.Fatalf("the rotation waits for %v, want ann", awaited)
	}
	tc.must(tc.begin(&controlv1.RotateRootRequest{OnStraggler: quarantinePolicy}))
	tc.now = tc.now.Add(Deadline)
	tc.step()
	tc.raiseLevel()
	tc.must(tc.begin(&controlv1.RotateRootRequest{}))
	if awaited := tc.renewNodes(); len(awaited) > 0 || isAccepted() {
		t.Errorf("the next rotation waits for %v, and ann is accepted: %v; want neither", awaited, isAccepted())
	}
}

func TestARotationWaitsForAUserWhoseRootTheSwarmWouldForget(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 1, 0)
	tc.raiseLevel()
	isAccepted := tc.addUser("ann")
	for n := 1; n <= ca.MaxAncestors+1; n++ {
		tc.must(tc.begin(&controlv1.RotateRootRequest{}))
		if awaited := tc.renewNodes(); (len(awaited) > 0) != (n > ca.MaxAncestors) || !isAccepted() {
			t.Fatalf("rotation %d waits for %v, and ann is accepted: %v", n, awaited, isAccepted())
		}
	}
}

func TestAnAbortWaitsForAUserOfTheAbortedRoot(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 1, 0)
	tc.raiseLevel()
	tc.must(tc.begin(&controlv1.RotateRootRequest{}))
	tc.trust(1)
	tc.step()
	tc.addUser("ann")
	tc.editCluster(func(c *modelv1.Cluster) { tc.must(Abort(c, &controlv1.AbortRootRotationRequest{}, tc.now.UnixNano())) })
	if awaited := tc.renewNodes(); len(awaited) != 1 || awaited[0] != "ann" {
		t.Errorf("the abort waits for %v, want ann", awaited)
	}
}

func TestBelowTheSeventhLevelOnlyAScheduledRotationWaitsForAnIdleLogin(t *testing.T) {
	t.Parallel()
	now := time.Unix(0, 0).Add(loginTimeout)
	login := &modelv1.User{Login: &modelv1.Login{}, Current: &modelv1.Certificate{NotAfter: now.Add(time.Hour).UnixNano()}}
	root := &modelv1.RootCA{Rotation: &modelv1.RootRotation{Deadline: int64(Deadline), WaitsForLogins: true}}
	if !mustRenew(root, login, now, now) {
		t.Error("a scheduled rotation does not wait")
	}
	if updatePolicy(root.GetRotation(), 0, 0, now.UnixNano()); mustRenew(root, login, now, now) {
		t.Error("the rotation still waits after a request has joined it")
	}
}
