package rpc

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// closedToTeams lists the methods of operators that no team may call.
var closedToTeams = []string{
	"CheckNodeNetwork", "ListNodeFailures", "BalanceServices", "LoadImage",
	"CreateClusterVolume", "UpdateClusterVolume", "RemoveClusterVolume", "DetachClusterVolume",
}

func (a *fakeAuthorizer) TeamRoles(id.ID) []TeamRole { return a.teams }

func inTeam(name string, role modelv1.UserRole) TeamRole {
	return TeamRole{Team: &modelv1.TeamSpec{Name: name, Stacks: []string{name}}, Role: role}
}

func teamUser(teams ...TeamRole) *fakeAuthorizer {
	return &fakeAuthorizer{role: modelv1.UserRole_USER_ROLE_TEAM_OPERATOR, teams: teams}
}

func TestAMethodIsClosedToTeamsUntilItsPolicyOpensIt(t *testing.T) {
	t.Parallel()
	for _, role := range []modelv1.UserRole{viewer, operator} {
		for name, m := range everyMethod(t) {
			_, err := authoriseAs(&Server{}, teamUser(inTeam("shop", role)), m, time.Now().Add(time.Hour))
			roles := allowed[strings.TrimPrefix(name, "/skep.control.v1.")]
			if want := slices.Contains(roles, role) && !slices.Contains(closedToTeams, path.Base(name)) || m.allows(rpcv1.Who_WHO_ANYONE); want != (err == nil) {
				t.Errorf("%v of a team calls %s: got %v, want allowed %v", role, name, err, want)
			}
		}
	}
}

func TestAViewerOfTheSwarmReadsAllAndChangesOnlyItsTeams(t *testing.T) {
	t.Parallel()
	for name, m := range everyMethod(t) {
		user := &fakeAuthorizer{role: viewer, teams: []TeamRole{inTeam("shop", operator)}}
		c, err := authoriseAs(&Server{}, user, m, time.Now().Add(time.Hour))
		roles := allowed[strings.TrimPrefix(name, "/skep.control.v1.")]
		asViewer := slices.Contains(roles, viewer) || m.allows(rpcv1.Who_WHO_ANYONE)
		inShop := !asViewer && slices.Contains(roles, operator) && !slices.Contains(closedToTeams, path.Base(name))
		if (err == nil) != (asViewer || inShop) || err == nil && IsTeamRole(c.caller.UserRole) != inShop {
			t.Errorf("%s: got %v as %v; want allowed in the swarm %v, in the team %v", name, err, c.caller.UserRole, asViewer, inShop)
		}
	}
}

func TestACallKnowsTheTeamsThatItsUserOperates(t *testing.T) {
	t.Parallel()
	teams := []TeamRole{inTeam("bank", viewer), inTeam("shop", operator)}
	for role, want := range map[modelv1.UserRole]string{
		viewer: "[shop] false", modelv1.UserRole_USER_ROLE_TEAM_OPERATOR: "[shop] false", operator: "[] true",
	} {
		c, err := authoriseAs(&Server{}, &fakeAuthorizer{role: role, teams: teams}, everyMethod(t)[controlv1.Control_GetService_FullMethodName], time.Now().Add(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		operated, everywhere := OperatedTeams(c.context(t.Context()))
		var names []string
		for _, team := range operated {
			names = append(names, team.GetName())
		}
		if got := fmt.Sprint(names, everywhere); got != want {
			t.Errorf("role %v: got %s, want %s", role, got, want)
		}
	}
}

// wholeServer answers with its teams, and does not find the services of bank.
type wholeServer struct {
	controlv1.UnimplementedControlServer
	teams []string
}

func (s wholeServer) RemoveService(_ context.Context, msg *controlv1.RemoveServiceRequest) (*controlv1.RemoveServiceResponse, error) {
	return nil, Errorf(errdefs.ErrNotFound, "%s not found in %v", msg.GetRef(), s.teams)
}

func (s wholeServer) CopyFrom(msg *controlv1.CopyFromRequest, _ grpc.ServerStreamingServer[controlv1.CopyFromResponse]) error {
	return Errorf(errdefs.ErrNotFound, "%s not found in %v", msg.GetRef(), s.teams)
}

type teamServer struct{ wholeServer }

func (teamServer) ForTeams(_ context.Context, teams []string, _ bool) (any, error) {
	return wholeServer{teams: teams}, nil
}

func (teamServer) TeamOwns(team, ref string) bool { return strings.HasPrefix(ref, team) }

// refStream is a client whose request has a ref.
type refStream struct {
	grpc.ServerStream
	ref string
}

func (s refStream) RecvMsg(m any) error {
	return prototext.Unmarshal(fmt.Appendf(nil, "ref: %q", s.ref), m.(proto.Message))
}

func TestOnlyTheServerForTheTeamsWithThePermissionAnswers(t *testing.T) {
	t.Parallel()
	c, err := authoriseAs(&Server{}, teamUser(inTeam("bank", viewer), inTeam("shop", operator)), everyMethod(t)[controlv1.Control_RemoveService_FullMethodName], time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	intercept := func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		return next(c.context(ctx), req)
	}
	for _, tt := range []struct {
		impl      any
		ref, want string
	}{
		{wholeServer{}, "shop_web", "not for the users of teams"},
		{teamServer{}, "blog_web", "blog_web not found in [shop]"},
		{teamServer{}, "bank_web", "user alice is a viewer in team bank"},
	} {
		desc, client := (&mountPoint{impl: tt.impl}).wrap(&controlv1.Control_ServiceDesc), refStream{ref: tt.ref}
		unary := desc.Methods[slices.IndexFunc(desc.Methods, func(m grpc.MethodDesc) bool { return m.MethodName == "RemoveService" })]
		stream := desc.Streams[slices.IndexFunc(desc.Streams, func(s grpc.StreamDesc) bool { return s.StreamName == "CopyFrom" })]
		_, err := unary.Handler(nil, t.Context(), client.RecvMsg, intercept)
		for _, err := range []error{err, stream.Handler(nil, &servedStream{ServerStream: client, ctx: c.context(t.Context())})} {
			if !strings.Contains(fmt.Sprint(err), tt.want) {
				t.Errorf("%T, %s: got %v, want %q", tt.impl, tt.ref, err, tt.want)
			}
		}
	}
}

func TestAChangeOfItsStacksEndsTheStreamsOfATeam(t *testing.T) {
	t.Parallel()
	s, user := &Server{}, teamUser(inTeam("shop", operator))
	s.managerSide.Store(&managerSide{authorizer: user})
	c, err := authoriseAs(s, user, everyMethod(t)[controlv1.Control_Exec_FullMethodName], time.Now().Add(time.Hour))
	if err := errors.Join(err, s.recheck(t.Context(), c)); err != nil {
		t.Fatal(err)
	}
	user.teams = []TeamRole{inTeam("blog", operator)}
	if err := s.recheck(t.Context(), c); !errdefs.IsPermissionDenied(err) {
		t.Errorf("got %v, want the end of the stream", err)
	}
}
