package control

import (
	"errors"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (w *world) updateNode(req *controlv1.UpdateNodeRequest) (*controlv1.UpdateNodeResponse, error) {
	req.RequestId = newRequestID()
	return w.UpdateNode(w.Ctx(), req)
}

func TestANodeIsFoundByIDNameAndPrefix(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Node(3, worker)
	whole := num(2).String()
	for ref, want := range map[string]byte{"dev02": 2, whole: 2, "self": 1} {
		resp, err := w.GetNode(w.Ctx(), &controlv1.GetNodeRequest{Ref: ref})
		if err != nil || id.Of(resp.GetNode().GetNode().GetId()) != num(want) {
			t.Errorf("GetNode(%q) = %v, %v; want node %d", ref, resp, err, want)
		}
	}
	_, err := w.GetNode(w.Ctx(), &controlv1.GetNodeRequest{Ref: whole[:24]})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "is ambiguous (3 matches found)", "use the id of one of them")
	_, err = w.GetNode(w.Ctx(), &controlv1.GetNodeRequest{Ref: "dev09"})
	w.WantRefusal(err, errdefs.IsNotFound, "node dev09 not found", "")
	_, err = w.GetNode(w.Ctx(), &controlv1.GetNodeRequest{})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "must be named", "")
	// A name wins over the prefix of another node's id.
	if _, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev03", Name: new("0")}); err != nil {
		t.Fatal(err)
	}
	resp, err := w.GetNode(w.Ctx(), &controlv1.GetNodeRequest{Ref: "0"})
	if err != nil || id.Of(resp.GetNode().GetNode().GetId()) != num(3) {
		t.Errorf("GetNode(0) = %v, %v; want the node with the name 0", resp, err)
	}
}

func TestANodeCannotBeRenamedToSelf(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	_, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev02", Name: new("self")})
	w.WantRefusal(err, errdefs.IsInvalidArgument, `the name "self" is reserved`, "choose another name")
	// A node that already has the name can still be changed by a client that sends it back.
	n := proto.CloneOf(w.snapshot().Node(num(2)))
	n.Spec.Name = "self"
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}})
	if _, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev02", Name: new("self"), LabelsAdd: map[string]string{"a": "1"}}); err != nil {
		t.Errorf("change of a node that has the name: got error %v, want nil", err)
	}
	if _, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev02", Name: new("box")}); err != nil {
		t.Errorf("change of the name: got error %v, want nil", err)
	}
}

// TestSelfIsTheNodeThatTheClientCalled checks a change that another manager forwarded to
// the leader.
func TestSelfIsTheNodeThatTheClientCalled(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	ctx := rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, User: "uid:0", SocketNode: num(2), ForwardedBy: num(2)})
	resp, err := w.UpdateNode(ctx, &controlv1.UpdateNodeRequest{RequestId: newRequestID(), Ref: "self", Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum()})
	if err != nil || id.Of(resp.GetNode().GetNode().GetId()) != num(2) {
		t.Errorf("drain self through dev02: got %v, error %v; want dev02 drained, not the leader", resp, err)
	}
}

func TestNodesAreListedWithReachability(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Node(3, worker)
	w.Group.LeaderID, w.Group.Unreachable[1] = 2, true
	resp, err := w.ListNodes(w.Ctx(), &controlv1.ListNodesRequest{})
	if err != nil || len(resp.GetNodes()) != 3 {
		t.Fatalf("ListNodes = %v, %v; want 3 nodes", resp, err)
	}
	one, two, three := resp.GetNodes()[0], resp.GetNodes()[1], resp.GetNodes()[2]
	if !one.GetSelf() || one.GetManager().GetLeader() || one.GetManager().GetReachability() != controlv1.ManagerStatus_REACHABILITY_UNREACHABLE {
		t.Errorf("dev01 = %v, want the answering node as an unreachable manager", one)
	}
	if two.GetSelf() || !two.GetManager().GetLeader() || two.GetManager().GetAddress() != "dev02:2377" || !two.GetManager().GetVoter() {
		t.Errorf("dev02 = %v, want the leader at dev02:2377", two)
	}
	if three.GetManager() != nil {
		t.Errorf("dev03 = %v, want no manager status", three)
	}
}

func TestNodesAreFiltered(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Node(3, worker)
	if _, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev03", LabelsAdd: map[string]string{"zone": "a"}}); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name   string
		filter *controlv1.Filter
		want   int
	}{
		{"nothing", nil, 3},
		{"role", &controlv1.Filter{Roles: []modelv1.Role{worker}}, 1},
		{"name", &controlv1.Filter{Names: []string{"dev"}}, 3},
		{"two names", &controlv1.Filter{Names: []string{"dev01", "dev02"}}, 2},
		{"name and role", &controlv1.Filter{Names: []string{"dev01"}, Roles: []modelv1.Role{worker}}, 0},
		{"id", &controlv1.Filter{Ids: []string{num(2).String()}}, 1},
		{"label key", &controlv1.Filter{NodeLabels: []string{"zone"}}, 1},
		{"label", &controlv1.Filter{NodeLabels: []string{"zone=a"}}, 1},
		{"another label", &controlv1.Filter{NodeLabels: []string{"zone=b"}}, 0},
		{"engine label", &controlv1.Filter{Labels: []string{"zone"}}, 0},
		{"membership", &controlv1.Filter{Memberships: []modelv1.Membership{modelv1.Membership_MEMBERSHIP_PENDING}}, 0},
	} {
		resp, err := w.ListNodes(w.Ctx(), &controlv1.ListNodesRequest{Filter: tt.filter})
		if err != nil || len(resp.GetNodes()) != tt.want {
			t.Errorf("filter by %s: got %d nodes, error %v; want %d", tt.name, len(resp.GetNodes()), err, tt.want)
		}
	}
	_, err := w.ListNodes(w.Ctx(), &controlv1.ListNodesRequest{Filter: &controlv1.Filter{Modes: []string{"global"}}})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "nodes cannot be filtered by modes", "")
}

func TestANodeUpdateChangesOnlyTheGivenFields(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Node(3, worker)
	w.Node(4, worker)
	if _, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev03", LabelsAdd: map[string]string{"a": "1", "b": "2"}, Name: new("box")}); err != nil {
		t.Fatal(err)
	}
	resp, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "box", LabelsRm: []string{"a"}, Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum()})
	spec := resp.GetNode().GetNode().GetSpec()
	if err != nil || len(spec.GetLabels()) != 1 || spec.GetLabels()["b"] != "2" || spec.GetName() != "box" ||
		spec.GetAvailability() != modelv1.Availability_AVAILABILITY_DRAIN || spec.GetRole() != worker || resp.GetUnchanged() {
		t.Errorf("spec = %v, %v", spec, err)
	}
	_, err = w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev04", Name: new("box")})
	w.WantRefusal(err, errdefs.IsAlreadyExists, "the name box belongs to node", "")
	if _, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "box", Name: new("")}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev04", Name: new("box")}); err != nil {
		t.Errorf("reuse of a released name: got error %v, want nil", err)
	}
	_, err = w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev03", Version: 1})
	w.WantRefusal(err, errdefs.IsAborted, "update out of sequence", "read it again")
	_, err = w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev03", Role: modelv1.Role(9).Enum(), Availability: modelv1.Availability(0).Enum(),
		LabelsAdd: map[string]string{"": "x"}, Name: new("-no-")})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "role: want worker or manager; availability: want active, pause or drain; label: a key is empty; name", "")
}

func TestWarningsForPromotionAndDemotion(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Node(2, worker)
	w.Node(3, worker)
	w.MarkDown(3, 1)
	role := func(ref string, r modelv1.Role) (string, bool) {
		resp, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: ref, Role: r.Enum()})
		if err != nil {
			t.Fatalf("%s: %v", ref, err)
		}
		return strings.Join(resp.GetWarnings(), "\n"), resp.GetUnchanged()
	}
	if warnings, unchanged := role("dev02", manager); !strings.Contains(warnings, "two managers") || unchanged {
		t.Errorf("promote the second manager: got warnings %q, unchanged %v; want a warning about two managers", warnings, unchanged)
	}
	if warnings, unchanged := role("dev02", manager); warnings != "" || !unchanged {
		t.Errorf("promote a manager: got warnings %q, unchanged %v; want none and unchanged", warnings, unchanged)
	}
	if warnings, _ := role("dev03", manager); !strings.Contains(warnings, "is down") || strings.Contains(warnings, "two managers") {
		t.Errorf("promote a node that is down: got warnings %q, want one that it is down", warnings)
	}
	if warnings, _ := role("dev03", worker); !strings.Contains(warnings, "keys of the swarm") || !strings.Contains(warnings, "ctl node rm --compromised dev03") || !strings.Contains(warnings, "two managers") {
		t.Errorf("demote: got warnings %q, want those about keys and two managers", warnings)
	}
	if got := w.snapshot().Node(num(3)).GetRole(); got != worker {
		t.Errorf("current role = %v, want worker until package membership changes it", got)
	}
}

func TestADemotionThatLosesTheQuorumIsRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	w.Group.QuorumErr = errors.New("of the 2 managers that would remain, 1 can be reached and 2 are needed for a quorum")
	_, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev02", Role: worker.Enum()})
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "loss of quorum: of the 2 managers that would remain", "restart the other managers")
	w.Group.QuorumErr = rpc.Errorf(errdefs.ErrUnavailable, "the leader was just elected")
	_, err = w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev02", Role: worker.Enum()})
	w.WantRefusal(err, errdefs.IsUnavailable, "dev02 cannot be demoted now: the leader was just elected", "try again")
	w.Group.QuorumErr = nil
	for _, ref := range []string{"dev02", "dev03"} {
		if _, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: ref, Role: worker.Enum()}); err != nil {
			t.Fatal(err)
		}
	}
	_, err = w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev01", Role: worker.Enum()})
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "attempting to demote the last manager of the swarm", "ctl node promote")
}

func TestANodeIsRemovedOnlyIfItIsDownOrForced(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Node(3, worker)
	w.Node(4, worker)
	x := w.Create(web())
	w.Task(100, x, 1, 4, taskstate.Running)
	remove := func(ref string, force bool) (*controlv1.RemoveNodeResponse, error) {
		return w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: ref, Force: force})
	}
	_, err := remove("dev03", false)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "node dev03 is not down and can't be removed", "--force")
	w.MarkDown(2, 1)
	for _, force := range []bool{false, true} {
		_, err = remove("dev02", force)
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "must be demoted to worker before removal", "ctl node demote dev02")
	}
	w.MarkDown(3, 1)
	resp, err := remove("dev03", false)
	if err != nil || id.Of(resp.GetId()) != num(3) || len(resp.GetWarnings()) != 0 || w.snapshot().Node(num(3)) != nil {
		t.Errorf("RemoveNode = %v, %v; want dev03 deleted without warnings", resp, err)
	}
	resp, err = remove("dev04", true)
	if err != nil || len(resp.GetWarnings()) != 1 || !strings.Contains(resp.GetWarnings()[0], "may keep running") {
		t.Errorf("RemoveNode with force = %v, %v; want one warning", resp, err)
	}
	_, err = remove("dev04", false)
	w.WantRefusal(err, errdefs.IsNotFound, "not found", "")
}

func TestClusterAnswersContainNoSecrets(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	resp, err := w.GetCluster(w.Ctx(), &controlv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	c := resp.GetCluster()
	if c.GetRoot().GetKey() != nil || c.GetWorkerToken() != nil || c.GetManagerToken() != nil || len(c.GetRoot().GetCertificates()) != 1 {
		t.Errorf("cluster = %v, want no keys and tokens", c)
	}
	if resp.GetNodes() != 2 || resp.GetManagers() != 2 || strings.Join(resp.GetManagerAddresses(), " ") != "dev01:2377 dev02:2377" {
		t.Errorf("GetCluster = %v, want 2 managers with their addresses", resp)
	}
	if w.snapshot().Cluster().GetRoot().GetKey() == nil {
		t.Error("GetCluster removed the root key from the store")
	}
	updated, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: &modelv1.ClusterSpec{}})
	if err != nil || updated.GetCluster().GetRoot().GetKey() != nil || updated.GetCluster().GetManagerToken() != nil {
		t.Errorf("UpdateCluster = %v, %v; want no keys and tokens", updated, err)
	}
}

func TestAJoinTokenPinsTheRootAndRotates(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	get := func(r modelv1.Role) ca.Token {
		resp, err := w.GetJoinToken(w.Ctx(), &controlv1.GetJoinTokenRequest{Role: r})
		if err != nil || resp.GetAddress() != "dev01:2377" {
			t.Fatalf("GetJoinToken = %v, %v", resp, err)
		}
		token, err := ca.ParseToken(resp.GetToken())
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	first := get(worker)
	if first.Digest != ca.RootDigest(w.snapshot().Cluster().GetRoot().GetCertificates()[0]) || string(first.Secret.Reveal()) != "worker secret 16" {
		t.Errorf("token = %v, want the digest of the root and the stored secret", first)
	}
	resp, err := w.RotateJoinToken(w.Ctx(), &controlv1.RotateJoinTokenRequest{RequestId: newRequestID(), Role: worker})
	if err != nil {
		t.Fatal(err)
	}
	if got := get(worker); got.Secret.Equal(first.Secret) || got.Reveal() != resp.GetToken() {
		t.Error("the worker token did not change, or differs from the answer of RotateJoinToken")
	}
	if got := get(manager); string(got.Secret.Reveal()) != "manager secret16" {
		t.Error("the manager token changed, want only the worker token rotated")
	}
	_, err = w.GetJoinToken(w.Ctx(), &controlv1.GetJoinTokenRequest{})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "want the role worker or manager", "")
}

func TestClusterSettingsAreChecked(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	version := w.snapshot().Cluster().GetMeta().GetVersion()
	set := func(version uint64, spec *modelv1.ClusterSpec) error {
		_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Version: version, Spec: spec})
		return err
	}
	w.WantRefusal(set(version, &modelv1.ClusterSpec{HeartbeatPeriod: 1e6, Lease: 1e6, CertExpiry: 60e9}), errdefs.IsInvalidArgument,
		"heartbeat 1ms: at least 100ms", "")
	w.WantRefusal(set(version, &modelv1.ClusterSpec{HeartbeatPeriod: 5e9}), errdefs.IsInvalidArgument, "lease 10s: at least 3 heartbeats of 5s", "")
	w.WantRefusal(set(version, &modelv1.ClusterSpec{HeartbeatPeriod: 1 << 62}), errdefs.IsInvalidArgument, "lease 10s: at least 3 heartbeats", "")
	w.WantRefusal(set(version, &modelv1.ClusterSpec{DeadManagerRemoval: 59e9}), errdefs.IsInvalidArgument,
		"dead manager removal 59s: at least 1m0s, or 0 for never", "")
	w.WantRefusal(set(version, &modelv1.ClusterSpec{CertExpiry: 599e9}), errdefs.IsInvalidArgument, "certificate expiry 9m59s: at least 10m0s", "")
	w.WantRefusal(set(version, nil), errdefs.IsInvalidArgument, "spec: missing", "")
	if err := set(version, &modelv1.ClusterSpec{HeartbeatPeriod: 1e9, Lease: 5e9, CertExpiry: 600e9, ManagerCertExpiry: 600e9}); err != nil {
		t.Error(err)
	}
	w.WantRefusal(set(version, &modelv1.ClusterSpec{}), errdefs.IsAborted, "the swarm is at version", "read it again")
}

// TestARetryAtAnotherManagerIsNotAppliedTwice checks the retry of a request whose first
// attempt succeeded without an answer. ctl sends it to the next manager.
func TestARetryAtAnotherManagerIsNotAppliedTwice(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	label := func(value string) *controlv1.UpdateNodeRequest {
		return &controlv1.UpdateNodeRequest{RequestId: newRequestID(), Ref: "dev01", LabelsAdd: map[string]string{"x": value}}
	}
	at := func(n byte, q *controlv1.UpdateNodeRequest) {
		t.Helper()
		ctx := rpc.WithCaller(w.Context(), rpc.Caller{Kind: rpc.User, User: "uid:0", SocketNode: num(n)})
		if _, err := w.UpdateNode(ctx, q); err != nil {
			t.Fatal(err)
		}
	}
	first := label("first")
	at(1, first)
	at(1, label("second"))
	at(2, first)
	if got := w.snapshot().Node(num(1)).GetSpec().GetLabels()["x"]; got != "second" {
		t.Errorf("label after the retry of an older request = %q, want second", got)
	}
}
