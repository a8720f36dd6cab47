package rpc

import (
	"context"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

const (
	discovery = modelv1.UserRole_USER_ROLE_DISCOVERY
	viewer    = modelv1.UserRole_USER_ROLE_VIEWER
	operator  = modelv1.UserRole_USER_ROLE_OPERATOR
	rotator   = modelv1.UserRole_USER_ROLE_ROTATOR
	supplier  = modelv1.UserRole_USER_ROLE_SUPPLIER
	admin     = modelv1.UserRole_USER_ROLE_ADMIN
)

// The groups of roles that allowed refers to.
var (
	anyRole   = []modelv1.UserRole{discovery, viewer, supplier, rotator, operator, admin}
	finders   = []modelv1.UserRole{discovery, viewer, operator, admin}
	viewers   = []modelv1.UserRole{viewer, operator, admin}
	operators = []modelv1.UserRole{operator, admin}
	rotators  = []modelv1.UserRole{rotator, admin}
	suppliers = []modelv1.UserRole{supplier, operator, admin}
	admins    = []modelv1.UserRole{admin}
)

// allowed lists the methods that remote users may call, with the roles that permit them.
// Add every new method for users here.
var allowed = map[string][]modelv1.UserRole{
	"Control/RenewUser": anyRole, "Control/ListManagers": anyRole, "Control/GetRoot": anyRole, "Control/WatchRoot": anyRole, "Control/Logout": anyRole,

	"Control/ListNodes": finders, "Control/GetNode": finders, "Control/ListServices": finders, "Control/GetService": finders, "Control/ListTasks": finders,
	"Control/ListNetworks": finders, "Control/GetNetwork": finders,

	"Control/GetCluster": viewers, "Control/CheckNodeNetwork": viewers,
	"Control/WatchService": viewers, "Control/WatchServiceStatus": viewers, "Control/WatchStats": viewers, "Control/WatchEvents": viewers,
	"Control/ReadServiceLogs": viewers, "Control/ListSecrets": viewers, "Control/GetSecret": viewers, "Control/ListConfigs": viewers,
	"Control/ListVolumes": viewers, "Control/GetVolume": viewers, "Control/Explain": viewers, "Control/ListNodeFailures": viewers,

	"Control/Exec": operators, "Control/RunService": operators, "Control/CopyFrom": operators, "Control/CopyTo": operators, "Control/Forward": operators, "Control/ListProcesses": operators,
	"Control/CreateService": operators, "Control/UpdateService": operators, "Control/RemoveService": operators, "Control/ResolveImage": operators,
	"Control/BalanceServices": operators, "Control/PreviewService": operators, "Control/PromoteService": operators, "Control/TryChanges": viewers,
	"Control/CreateNetwork": operators, "Control/RemoveNetwork": operators,
	"Control/CreateSecret": operators, "Control/UpdateSecret": operators, "Control/RemoveSecret": operators,
	"Control/GetConfig": operators, "Control/CreateConfig": operators, "Control/UpdateConfig": operators, "Control/RemoveConfig": operators, "Control/RotateConfig": operators,
	"Control/DeployStack": operators, "Control/RollBackStack": operators, "Control/CancelDeployment": operators,
	"Control/DiffStack": viewers, "Control/AwaitDeployment": viewers, "Control/ListDeployments": viewers, "Control/GetStackHistory": viewers,
	"Control/CompareFile": operators, "Control/DeployFile": operators,
	"Control/CreateVolume": operators, "Control/MoveVolume": operators, "Control/RemoveVolume": operators, "Control/UnpinVolume": operators,
	"Control/CreateClusterVolume": operators, "Control/UpdateClusterVolume": operators, "Control/RemoveClusterVolume": operators,
	"Control/DetachClusterVolume": operators, "Control/ListClusterVolumes": viewers, "Control/GetClusterVolume": viewers,
	"Control/ReplaceVolumes": operators,
	"Control/UseVolume":      operators,
	"Control/LoadImage":      operators,

	"Control/RotateSecret": suppliers, "Control/GetSecretRotation": suppliers,

	"Control/RotateJoinToken": rotators, "Control/GetUnlockKey": rotators, "Control/RotateUnlockKey": rotators, "Control/ReserveUnlockKey": rotators, "Control/RotateRoot": rotators,

	"Control/UpdateCluster": admins, "Control/PreviewNode": admins, "Control/GetJoinToken": admins,
	"Control/RaiseFeatureLevel": admins,
	"Control/UpdateNode":        admins, "Control/RemoveNode": admins, "Control/CondemnNode": admins,
	"Control/CreateUser": admins, "Control/ListUsers": admins, "Control/GetUser": admins, "Control/RemoveUser": admins, "Control/ReissueUser": admins,
	"Control/CreateToken": admins, "Control/ListTokens": admins, "Control/GetToken": admins, "Control/RevokeToken": admins,
	"Control/AcceptNode": admins, "Control/RejectNode": admins,
	"Control/UpdateImageTrust": admins, "Control/CheckImages": operators, "Control/CheckSwarm": admins, "Control/RotateServiceCA": rotators, "Control/ListServiceCertificates": viewers,
	"Control/CreateTeam": admins, "Control/UpdateTeam": admins, "Control/RemoveTeam": admins, "Control/ListTeams": viewers, "Control/GetTeam": viewers,
	"Control/ReadAudit": admins, "Control/AbortRootRotation": admins, "Control/ReadNodeReport": admins,
	"Control/CreateIssuer": admins, "Control/UpdateIssuer": admins, "Control/RemoveIssuer": admins, "Control/ListIssuers": admins, "Control/GetIssuer": admins,
	"Control/AddLoginRule": admins, "Control/RemoveLoginRule": admins, "Control/EndLogins": admins,
}

// withoutCertificate lists the methods that need no certificate.
var withoutCertificate = []string{"Authority/Enroll", "Control/FetchUserCertificate", "Control/GetRootChain", "Control/GetLogin", "Control/Login", "Raft/Ping"}

// fakeAuthorizer is an Authorizer that knows one user and no nodes.
type fakeAuthorizer struct {
	role  modelv1.UserRole
	err   error
	asked []UserProof
	teams []TeamRole
}

func (*fakeAuthorizer) Node(context.Context, Proof) (modelv1.Role, error) {
	return 0, Errorf(errdefs.ErrPermissionDenied, "no node")
}

func (*fakeAuthorizer) Member(context.Context, Proof) error {
	return Errorf(errdefs.ErrPermissionDenied, "no member")
}

func (a *fakeAuthorizer) User(_ context.Context, p UserProof) (modelv1.UserRole, error) {
	a.asked = append(a.asked, p)
	return a.role, a.err
}

// authoriseAs authorises a call of a user with a certificate.
func authoriseAs(s *Server, a *fakeAuthorizer, m *method, notAfter time.Time) (*call, error) {
	who := ca.UserIdentity{Cluster: id.New(), User: id.New(), Name: "alice", Generation: 1, NotAfter: notAfter}
	c := &call{method: m, managerSide: &managerSide{authorizer: a}, caller: Caller{Kind: User, User: "alice", UserIdentity: who}}
	c.user = c.newUserProof(time.Now(), false)
	_, err := s.authorise(context.Background(), c)
	return c, err
}

func everyMethod(t *testing.T) map[string]*method {
	t.Helper()
	all := map[string]*method{}
	for _, desc := range []*grpc.ServiceDesc{
		&cav1.Authority_ServiceDesc, &controlv1.Control_ServiceDesc, &dispatchv1.Dispatch_ServiceDesc, &dispatchv1.Streams_ServiceDesc,
		&localv1.Local_ServiceDesc, &raftv1.Raft_ServiceDesc, &raftv1.Members_ServiceDesc, &raftv1.Replicas_ServiceDesc, &workloadv1.Workloads_ServiceDesc,
	} {
		methods, err := policies(desc)
		if err != nil {
			t.Fatal(err)
		}
		maps.Copy(all, methods)
	}
	return all
}

// TestAnImageIsResolvedByTheManagerThatIsAsked: the user chose it, and knows the registry settings and
// the proxy of its host.
func TestAnImageIsResolvedByTheManagerThatIsAsked(t *testing.T) {
	t.Parallel()
	if everyMethod(t)[controlv1.Control_ResolveImage_FullMethodName].policy.GetLeader() {
		t.Error("requests to resolve an image are forwarded to the leader")
	}
}

func TestMethodsAllowedPerRole(t *testing.T) {
	t.Parallel()
	if len(Roles()) != len(roleNeeds) || slices.ContainsFunc(Roles(), func(r modelv1.UserRole) bool { return !IsRole(r) }) {
		t.Errorf("roleOrder has the roles %v, and roleNeeds %d", Roles(), len(roleNeeds))
	}
	s, err := NewServer(Config{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	all := everyMethod(t)
	for role := range modelv1.UserRole_name {
		role := modelv1.UserRole(role)
		for name, m := range all {
			short := path.Base(path.Dir(name))
			short = short[strings.LastIndex(short, ".")+1:] + "/" + path.Base(name)
			roles, listed := allowed[short]
			want := slices.Contains(roles, role) || slices.Contains(withoutCertificate, short)
			_, err := authoriseAs(s, &fakeAuthorizer{role: role}, m, time.Now().Add(time.Hour))
			if err != nil && listed && strings.Contains(err.Error(), path.Base(name)) {
				t.Errorf("%v: the refusal contains a method name: %v", role, err)
			}
			if (err == nil) != want || err != nil && !errdefs.IsPermissionDenied(err) {
				t.Errorf("%v calls %s: %v, want allowed %v", role, short, err, want)
			}
		}
	}
	for name := range allowed {
		if all["/skep.control.v1."+name] == nil {
			t.Errorf("method %s in allowed does not exist", name)
		}
	}
}

func TestRefusalForUsers(t *testing.T) {
	t.Parallel()
	s, err := NewServer(Config{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	all := everyMethod(t)
	token := all[controlv1.Control_GetJoinToken_FullMethodName]
	later := time.Now().Add(time.Hour)
	for _, tt := range []struct {
		name        string
		records     *fakeAuthorizer
		method      *method
		notAfter    time.Time
		words, hint string
		kind        func(error) bool
	}{
		{"insufficient role", &fakeAuthorizer{role: operator}, token, later, "the role admin is required to see a join token, and user alice is an operator", "ask an admin for a user who has it: ctl user create NAME --role admin -o FILE", errdefs.IsPermissionDenied},
		{"no role", &fakeAuthorizer{}, all[controlv1.Control_UpdateService_FullMethodName], later, "the role operator is required to change a service, and user alice has no role",
			"ctl user create NAME --role operator -o FILE", errdefs.IsPermissionDenied},
		{"rotator lists services", &fakeAuthorizer{role: rotator}, all[controlv1.Control_ListServices_FullMethodName], later, "the role viewer is required to list the services, and user alice is a rotator", "--role viewer", errdefs.IsPermissionDenied},
		{"operator rotates the root", &fakeAuthorizer{role: operator}, all[controlv1.Control_RotateRoot_FullMethodName], later, "the role rotator is required to rotate the root", "--role rotator", errdefs.IsPermissionDenied},
		{"expired certificate", &fakeAuthorizer{role: admin}, token, time.Now().Add(-time.Minute), "certificate of user alice expired at ", "ctl user renew alice", errdefs.IsUnauthorized},
		{"local method", &fakeAuthorizer{role: admin}, all[localv1.Local_Leave_FullMethodName], later, "to leave a swarm is possible only on the node's own socket", "on the node itself", errdefs.IsPermissionDenied},
		{"method for nodes", &fakeAuthorizer{role: admin}, all[dispatchv1.Dispatch_Session_FullMethodName], later, "not for user:alice", "", errdefs.IsPermissionDenied},
		{"removed user", &fakeAuthorizer{err: Errorf(errdefs.ErrPermissionDenied, "user alice was removed")}, token, later, "was removed", "", errdefs.IsPermissionDenied},
	} {
		_, err := authoriseAs(s, tt.records, tt.method, tt.notAfter)
		if err == nil || !strings.Contains(err.Error(), tt.words) || !strings.Contains(HintOf(err), tt.hint) || !tt.kind(err) {
			t.Errorf("%s: %v, hint %q", tt.name, err, HintOf(err))
		}
	}
	a := &fakeAuthorizer{role: viewer}
	c, err := authoriseAs(s, a, all[controlv1.Control_ListNodes_FullMethodName], later)
	if err != nil || c.caller.UserRole != viewer || len(a.asked) != 1 || a.asked[0].Name != "alice" {
		t.Errorf("viewer lists nodes: error %v, caller %+v, requested %v", err, c.caller, a.asked)
	}
}

func TestPolicyCheckForUsers(t *testing.T) {
	t.Parallel()
	user, node := []rpcv1.Who{rpcv1.Who_WHO_USER}, []rpcv1.Who{rpcv1.Who_WHO_NODE}
	for _, tt := range []struct {
		policy *rpcv1.Policy
		ok     bool
	}{
		{&rpcv1.Policy{Who: user, Deed: "look"}, false},
		{&rpcv1.Policy{Who: user, Needs: rpcv1.Need_NEED_VIEW}, false},
		{&rpcv1.Policy{Who: user, Needs: rpcv1.Need_NEED_VIEW, Deed: "look"}, true},
		{&rpcv1.Policy{Who: node}, true},
		{&rpcv1.Policy{Who: node, Needs: rpcv1.Need_NEED_VIEW}, false},
		{&rpcv1.Policy{Who: node, Deed: "look"}, false},
	} {
		if err := (&method{name: "/x/Y", policy: tt.policy}).check(); (err == nil) != tt.ok {
			t.Errorf("%v: %v, want ok %v", tt.policy, err, tt.ok)
		}
	}
}

func TestForwardedUserIdentity(t *testing.T) {
	t.Parallel()
	now := time.Now().UTC().Truncate(time.Second)
	who := ca.UserIdentity{Cluster: id.New(), User: id.New(), Name: "alice", Generation: 3, KeySHA256: ca.Digest{1, 2},
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(time.Hour)}
	c := &call{method: &method{name: "/x/Y"}, caller: Caller{Kind: User, User: "alice", UserIdentity: who, Address: "192.0.2.7:1"}}
	c.user = c.newUserProof(now, false)
	signed, err := (&Server{}).withCallerHeader(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	md, _ := metadata.FromOutgoingContext(signed)
	got, since, err := parseCallerHeader(md.Get(requestHeaders[headerCaller])[0])
	if err != nil || got.UserIdentity != who || got.Key() != "user:alice" || !since.Equal(now) || got.Local {
		t.Errorf("got %+v since %v, error %v; want %+v", got, since, err, who)
	}
}
