package security

import (
	"context"
	"encoding/json"
	"iter"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// A method is an RPC method of the managers, with its policy.
type method struct {
	protoreflect.MethodDescriptor
	policy *rpcv1.Policy
}

func (m method) path() string {
	return "/" + string(m.Parent().FullName()) + "/" + string(m.Name())
}

func (m method) allows(who rpcv1.Who) bool { return slices.Contains(m.policy.GetWho(), who) }

// methods returns the methods of every service linked into the program.
func methods() iter.Seq[method] {
	return func(yield func(method) bool) {
		protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
			if !strings.HasPrefix(string(f.Package()), "skep.") {
				return true
			}
			for i := range f.Services().Len() {
				for j := range f.Services().Get(i).Methods().Len() {
					d := f.Services().Get(i).Methods().Get(j)
					p, _ := proto.GetExtension(d.Options(), rpcv1.E_Policy).(*rpcv1.Policy)
					if !yield(method{d, p}) {
						return false
					}
				}
			}
			return true
		})
	}
}

// call calls the method with an empty message and returns the error.
func (m method) call(ctx context.Context, cc *grpc.ClientConn) error {
	in, out := dynamicpb.NewMessage(m.Input()), dynamicpb.NewMessage(m.Output())
	if !m.IsStreamingClient() && !m.IsStreamingServer() {
		return cc.Invoke(ctx, m.path(), in, out)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	s, err := cc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, m.path())
	if err != nil {
		return err
	}
	_ = s.SendMsg(in) // if the stream has ended, the next read returns the reason
	_ = s.CloseSend() // ends the handlers that only read
	return s.RecvMsg(out)
}

// callAll calls every method that which selects, once plainly and once with ctl's header
// for stale reads. It also calls each with the headers of a forwarded call from a
// manager's local root, and checks that these calls are refused, because no caller here
// is a manager.
func callAll(t *testing.T, cc *grpc.ClientConn, which func(method) bool) iter.Seq2[string, error] {
	t.Helper()
	return func(yield func(string, error) bool) {
		called := 0
		for m := range methods() {
			if !which(m) {
				continue
			}
			called++
			if !yield(m.path(), m.call(within(t, soon), cc)) || !yield(m.path()+" with skep-stale", m.call(rpc.Stale(within(t, soon)), cc)) {
				return
			}
			forwarded := metadata.AppendToOutgoingContext(rpc.Stale(within(t, soon)), "skep-forwarded", "1", "skep-caller-bin", `{"kind":2,"user":"uid:0"}`)
			if err := m.call(forwarded, cc); !denied(err) && !forwarderRefused(err) {
				t.Errorf("%s, forwarded for root: %v, want refused", m.path(), err)
			}
		}
		if called == 0 {
			t.Error("no method was called")
		}
	}
}

// forwarderRefused reports whether a call was refused because of the forwarding node's
// certificate. A manager would get a retryable error.
func forwarderRefused(err error) bool {
	return errdefs.IsUnavailable(err) && strings.Contains(err.Error(), ": forwarded by node ")
}

func denied(err error) bool { return errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err) }

func isPublic(m method) bool { return m.allows(rpcv1.Who_WHO_ANYONE) }

func not(f func(method) bool) func(method) bool { return func(m method) bool { return !f(m) } }

// workerMethods lists the methods that a worker may call with success. A new one must be added
// here. All other methods must refuse a worker, whatever their policy says.
var workerMethods = []string{
	cav1.Authority_Renew_FullMethodName,
	"/skep.dispatch.v1.Dispatch/Session",
	"/skep.dispatch.v1.Streams/Connect", // finds no stream that waits for the worker
	"/skep.workload.v1.Workloads/Sign",  // finds no task of the worker
	raftv1.Members_Leave_FullMethodName, // succeeds, because a worker is not a raft member
}

// TestWorkerCertificateOnEveryMethod calls every manager.
func TestWorkerCertificateOnEveryMethod(t *testing.T) {
	s := sharedSwarm(t)
	worker, _ := s.newWorker(t)
	for _, m := range s.managers {
		cc := worker.conn(t, m)
		for name, err := range callAll(t, cc, func(m method) bool { return !isPublic(m) && !slices.Contains(workerMethods, m.path()) }) {
			if !errdefs.IsPermissionDenied(err) {
				t.Errorf("a worker calls %s at %s: %v, want denied", name, m.name, err)
			}
		}
	}
}

// TestNoCertificateOnEveryMethod calls every manager.
func TestNoCertificateOnEveryMethod(t *testing.T) {
	s := sharedSwarm(t)
	for _, m := range s.managers {
		for name, err := range callAll(t, anonymous("127.0.0.53").conn(t, m), not(isPublic)) {
			if !errdefs.IsUnauthorized(err) {
				t.Errorf("an anonymous client calls %s at %s: %v, want unauthenticated", name, m.name, err)
			}
		}
	}
}

// TestUsersOnEveryMethod checks that each user role can call exactly the methods whose
// policy permits it.
func TestUsersOnEveryMethod(t *testing.T) {
	s := sharedSwarm(t)
	if _, err := s.managers[0].control().CreateTeam(within(t, soon), &controlv1.CreateTeamRequest{RequestId: requestID(), Spec: &modelv1.TeamSpec{Name: "greedy"}}); err != nil {
		t.Fatal(err)
	}
	grants := map[modelv1.UserRole][]*modelv1.Grant{
		modelv1.UserRole_USER_ROLE_TEAM_VIEWER:   {{Team: "greedy", Role: modelv1.UserRole_USER_ROLE_VIEWER}},
		modelv1.UserRole_USER_ROLE_TEAM_OPERATOR: {{Team: "greedy", Role: modelv1.UserRole_USER_ROLE_OPERATOR}},
	}
	for n := range modelv1.UserRole_name {
		role := modelv1.UserRole(n)
		if role == modelv1.UserRole_USER_ROLE_UNSPECIFIED {
			continue
		}
		user, _ := s.user(t, "greedy-"+rpc.RoleName(role), role, grants[role]...)
		may := func(m method) bool {
			if inTeam := grants[role]; inTeam != nil {
				return m.policy.GetTeams() && rpc.Grants(inTeam[0].GetRole(), m.policy.GetNeeds())
			}
			return m.allows(rpcv1.Who_WHO_USER) && !m.policy.GetLocal() && rpc.Grants(role, m.policy.GetNeeds())
		}
		for _, m := range s.managers {
			cc := user.conn(t, m)
			for name, err := range callAll(t, cc, func(m method) bool { return !isPublic(m) && !may(m) }) {
				if !errdefs.IsPermissionDenied(err) {
					t.Errorf("%v calls %s at %s: %v, want denied", role, name, m.name, err)
				}
			}
			for name, err := range callAll(t, cc, func(m method) bool { return may(m) && m.policy.GetRead() && !m.IsStreamingServer() }) {
				if denied(err) {
					t.Errorf("%v calls %s at %s: %v", role, name, m.name, err)
				}
			}
		}
	}
}

// TestForwardedIdentityFromNonManager checks that only managers can forward calls with
// the identity of another caller in a header.
func TestForwardedIdentityFromNonManager(t *testing.T) {
	s := sharedSwarm(t)
	worker, joined := s.newWorker(t)
	user, _ := s.user(t, "carrier", modelv1.UserRole_USER_ROLE_OPERATOR)
	leader, followers := s.leader(t)
	manager := s.managers[0].nodeID(t)
	for who, caller := range map[string]map[string]any{
		"the root of a manager's host": {"kind": rpc.User, "user": "uid:0", "at": manager},
		"a manager":                    {"kind": rpc.Node, "node": manager, "cluster": s.id, "generation": 1, "key": make([]byte, 32), "cert_role": asManager},
		"another worker":               {"kind": rpc.Node, "node": s.worker.nodeID(t), "cluster": s.id, "generation": 1, "key": make([]byte, 32)},
		"the worker itself":            {"kind": rpc.Node, "node": joined.Credential.Identity.Node, "cluster": s.id, "generation": 1, "key": joined.Credential.Identity.KeySHA256[:]},
		"an anonymous client":          {"kind": rpc.Anyone, "address": "10.1.1.1:1"},
		"an invalid caller":            {"kind": 7},
	} {
		text, err := json.Marshal(caller)
		if err != nil {
			t.Fatal(err)
		}
		for by, a := range map[string]attacker{"a worker": worker, "a user": user, "an anonymous client": anonymous("127.0.0.54")} {
			for _, m := range append(followers[:1:1], leader) {
				cc := a.conn(t, m)
				for _, headers := range []metadata.MD{
					metadata.Pairs("skep-forwarded", "1", "skep-caller-bin", string(text)),
					metadata.Pairs("skep-forwarded", "1", "skep-caller-bin", string(text), "skep-caller-bin", "{}"),
					metadata.Pairs("skep-forwarded", "1"),
				} {
					ctx := metadata.NewOutgoingContext(within(t, soon), headers)
					for _, err := range []error{
						errorOf(controlv1.NewControlClient(cc).RotateJoinToken(ctx, &controlv1.RotateJoinTokenRequest{RequestId: requestID(), Role: asManager})),
						errorOf(controlv1.NewControlClient(cc).GetJoinToken(ctx, &controlv1.GetJoinTokenRequest{Role: asManager})),
						errorOf(raftv1.NewMembersClient(cc).Leave(ctx, &raftv1.LeaveRequest{})),
						errorOf(cav1.NewAuthorityClient(cc).Enroll(ctx, &cav1.EnrollRequest{})),
					} {
						if !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "may not forward calls") {
							t.Errorf("%s forwards a call of %s to %s: %v, want permission denied", by, who, m.name, err)
						}
					}
				}
				// Without the header that marks a forwarded call, managers ignore the
				// identity header.
				ctx := metadata.NewOutgoingContext(within(t, soon), metadata.Pairs("skep-caller-bin", string(text)))
				if err := errorOf(controlv1.NewControlClient(cc).GetJoinToken(ctx, &controlv1.GetJoinTokenRequest{Role: asManager})); !denied(err) {
					t.Errorf("%s names %s as the caller at %s: %v, want denied", by, who, m.name, err)
				}
			}
		}
	}
}

// TestForgedAddressHeader checks that a caller's address is taken from its connection.
func TestForgedAddressHeader(t *testing.T) {
	s := sharedSwarm(t)
	text, _ := s.token(t, &controlv1.CreateTokenRequest{From: []string{"10.0.0.0/8"}})
	_, followers := s.leader(t)
	for _, header := range []string{"skep-caller-address", "x-forwarded-for", "forwarded", "x-real-ip"} {
		for _, m := range append(followers, s.managers[0]) {
			ctx := metadata.NewOutgoingContext(within(t, soon), metadata.Pairs(header, "10.1.1.1:4711"))
			_, err := cav1.NewAuthorityClient(anonymous("127.0.0.56").conn(t, m)).Enroll(ctx, &cav1.EnrollRequest{Token: text, Csr: csrOf(t, newKey(t)), Hostname: "h"})
			if !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "this request comes from 127.0.0.56") {
				t.Errorf("%s at %s: %v, want refused because of the connection's address", header, m.name, err)
			}
		}
	}
}

// errorOf returns the error of a call.
func errorOf[T any](_ T, err error) error { return err }

// enroll requests a first certificate.
func enroll(t *testing.T, cc *grpc.ClientConn, token string, csr []byte) (*cav1.EnrollResponse, error) {
	t.Helper()
	return cav1.NewAuthorityClient(cc).Enroll(within(t, soon), &cav1.EnrollRequest{Token: token, Csr: csr, Hostname: "attacker"})
}

// renew requests the next certificate.
func renew(t *testing.T, cc *grpc.ClientConn, csr []byte) (*cav1.RenewResponse, error) {
	t.Helper()
	return cav1.NewAuthorityClient(cc).Renew(within(t, soon), &cav1.RenewRequest{Csr: csr})
}
