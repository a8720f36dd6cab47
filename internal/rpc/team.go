package rpc

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// IsTeamRole reports whether a user with the role has permissions only in teams. Such a role has none in roleNeeds.
func IsTeamRole(role modelv1.UserRole) bool { return RoleInTeam(role) != role }

// RoleInTeam maps the two team roles to viewer and operator. It returns other roles unchanged.
func RoleInTeam(role modelv1.UserRole) modelv1.UserRole {
	switch role {
	case modelv1.UserRole_USER_ROLE_TEAM_VIEWER:
		return modelv1.UserRole_USER_ROLE_VIEWER
	case modelv1.UserRole_USER_ROLE_TEAM_OPERATOR:
		return modelv1.UserRole_USER_ROLE_OPERATOR
	}
	return role
}

// A TeamRole is the role of a user in one team: viewer or operator.
type TeamRole struct {
	Team *modelv1.TeamSpec
	Role modelv1.UserRole
}

// A TeamAuthorizer is an Authorizer that has the records of teams. With any other, the users of teams are refused.
type TeamAuthorizer interface {
	TeamRoles(user id.ID) []TeamRole
}

// A TeamServer is the implementation of a service that the users of teams may call. No other one answers them.
type TeamServer interface {
	// ForTeams returns the implementation for one call, in which only the objects of the teams exist. If the call is a change, it
	// can wait for the rate of the teams, or refuse it.
	ForTeams(ctx context.Context, teams []string, isChange bool) (impl any, err error)
	// TeamOwns reports whether ref is a name of the team, or the id of one of its objects.
	TeamOwns(team, ref string) bool
}

// authoriseTeamUser checks that the method is open to teams, and that the user has its permission in one of them.
func (c *call) authoriseTeamUser() error {
	p := c.method.policy
	switch {
	case !p.GetTeams() || len(c.teams) == 0:
		return Refuse(Errorf(errdefs.ErrPermissionDenied, "the role %s of the whole swarm is required to %s, and user %s has roles only in teams",
			leastRole(p.GetNeeds()), p.GetDeed(), c.caller.User), "ask an admin of the swarm")
	case len(c.permittedTeams()) == 0:
		return c.errMissingTeamRole(c.teams[0])
	}
	return nil
}

// permittedTeams returns the teams in which the caller has the permission for the method.
func (c *call) permittedTeams() (names []string) {
	for _, t := range c.teams {
		if Grants(t.Role, c.method.policy.GetNeeds()) {
			names = append(names, t.Team.GetName())
		}
	}
	return names
}

func (c *call) errMissingTeamRole(t TeamRole) error {
	least, team := leastRole(c.method.policy.GetNeeds()), t.Team.GetName()
	return Refuse(Errorf(errdefs.ErrPermissionDenied, "the role %s is required to %s, and user %s is %s in team %s",
		least, c.method.policy.GetDeed(), c.caller.User, withArticle(RoleName(t.Role)), team),
		roleHint(c.caller.UserIdentity, fmt.Sprintf("--team %s --role %s", team, least)))
}

// checkSameStacks returns an error if the stream of the call was may be connected to an object that its teams have lost.
func (c *call) checkSameStacks(was *call) error {
	if slices.EqualFunc(c.teams, was.teams, func(a, b TeamRole) bool {
		return a.Role == b.Role && slices.Equal(a.Team.GetStacks(), b.Team.GetStacks())
	}) {
		return nil
	}
	return Refuse(Errorf(errdefs.ErrPermissionDenied, "the stacks of a team of user %s have changed", c.caller.User), "repeat the command")
}

type teamCallKey struct{}

// context returns the context for the handler of the call.
func (c *call) context(ctx context.Context) context.Context {
	// The methods for every user concern only the user's own certificate, the managers and the roots.
	if IsTeamRole(c.caller.UserRole) && c.method.policy.GetNeeds() != rpcv1.Need_NEED_BELONG {
		ctx = WithTeams(context.WithValue(ctx, teamCallKey{}, c), c.permittedTeams())
	}
	if len(c.teams) > 0 {
		ctx = context.WithValue(ctx, teamRolesKey{}, c.teams)
	}
	return WithCaller(ctx, c.caller)
}

type teamRolesKey struct{}

// OperatedTeams returns the teams in which the caller may change services, or reports that the caller may do so everywhere. Unlike
// TeamsOf, it also has the teams of a viewer of the whole swarm.
func OperatedTeams(ctx context.Context) (teams []*modelv1.TeamSpec, everywhere bool) {
	if c, _ := FromContext(ctx); c.UserRole == modelv1.UserRole_USER_ROLE_UNSPECIFIED || Grants(c.UserRole, rpcv1.Need_NEED_OPERATE) {
		return nil, true
	}
	roles, _ := ctx.Value(teamRolesKey{}).([]TeamRole)
	for _, t := range roles {
		if Grants(t.Role, rpcv1.Need_NEED_OPERATE) {
			teams = append(teams, t.Team)
		}
	}
	return teams, false
}

type teamsKey struct{}

// WithTeams returns a context for which [TeamsOf] returns names. It grants nothing.
func WithTeams(ctx context.Context, names []string) context.Context {
	return context.WithValue(ctx, teamsKey{}, names)
}

// TeamsOf returns the names of the teams for which a call acts, or nil for a call with a role in the whole swarm.
func TeamsOf(ctx context.Context) []string {
	names, _ := ctx.Value(teamsKey{}).([]string)
	return names
}

// MayOperate reports whether the caller may change services, in the whole swarm or in one of its teams.
func MayOperate(ctx context.Context) bool {
	if c, inTeams := ctx.Value(teamCallKey{}).(*call); inTeams {
		return slices.ContainsFunc(c.teams, func(t TeamRole) bool { return Grants(t.Role, rpcv1.Need_NEED_OPERATE) })
	}
	caller, known := FromContext(ctx)
	return known && (caller.UserRole == modelv1.UserRole_USER_ROLE_UNSPECIFIED || Grants(RoleInTeam(caller.UserRole), rpcv1.Need_NEED_OPERATE))
}

// serveTeams calls serve with the implementation for the caller's teams. serve returns the request that it has handled.
func (c *call) serveTeams(ctx context.Context, impl any, serve func(impl any) (request any, err error)) error {
	server, ok := impl.(TeamServer)
	if !ok {
		return Errorf(errdefs.ErrPermissionDenied, "%s: not for the users of teams", c.method.name)
	}
	p := c.method.policy
	scoped, err := server.ForTeams(ctx, c.permittedTeams(), p.GetLeader() && !p.GetUnmetered() || p.GetRecords())
	if err != nil {
		return err
	}
	request, err := serve(scoped)
	if c.seesOthers && errdefs.IsNotFound(err) {
		return Refuse(Errorf(errdefs.ErrNotFound, "%v in the teams in which user %s is an operator: %s", err, c.caller.User, strings.Join(c.permittedTeams(), ", ")),
			roleHint(c.caller.UserIdentity, "--team TEAM --role operator"))
	}
	if m, ok := request.(proto.Message); ok && errdefs.IsNotFound(err) { // the caller may see the object as a viewer
		for _, t := range c.teams {
			if !Grants(t.Role, p.GetNeeds()) && server.TeamOwns(t.Team.GetName(), refOf(m.ProtoReflect())) {
				return c.errMissingTeamRole(t)
			}
		}
	}
	return err
}

// refOf returns the field "ref" of a request or of a message in it.
func refOf(m protoreflect.Message) (ref string) {
	for f, v := range m.Range {
		switch {
		case f.Name() == "ref":
			return v.String()
		case ref == "" && f.Message() != nil && f.Cardinality() != protoreflect.Repeated:
			ref = refOf(v.Message())
		}
	}
	return ref
}

// scopeUnary returns an interceptor that runs intercept, and then gives the user of a team the implementation for the teams.
// The generated method has bound its handler to the whole one before the caller is known, so it runs a second time.
func scopeUnary(method grpc.MethodHandler, intercept grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, whole grpc.UnaryHandler) (any, error) {
		return intercept(ctx, req, info, func(ctx context.Context, req any) (resp any, err error) {
			c, ok := ctx.Value(teamCallKey{}).(*call)
			if !ok {
				return whole(ctx, req)
			}
			withRequest := func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
				return handler(ctx, req)
			}
			err = c.serveTeams(ctx, info.Server, func(impl any) (_ any, err error) {
				resp, err = method(impl, ctx, func(any) error { return nil }, withRequest)
				return req, err
			})
			return resp, err
		})
	}
}

// scopeStream runs the handler of a stream, for the user of a team with the implementation for the teams.
func scopeStream(handler grpc.StreamHandler, impl any, stream grpc.ServerStream) error {
	c, ok := stream.Context().Value(teamCallKey{}).(*call)
	if !ok {
		return handler(impl, stream)
	}
	return c.serveTeams(stream.Context(), impl, func(impl any) (any, error) {
		s := &firstMessageStream{ServerStream: stream}
		err := handler(impl, s)
		return s.first, err
	})
}

// A firstMessageStream keeps the first message of the client. Handlers receive it before they start a goroutine.
type firstMessageStream struct {
	grpc.ServerStream
	first any
}

func (s *firstMessageStream) RecvMsg(m any) error {
	if s.first == nil {
		s.first = m
	}
	return s.ServerStream.RecvMsg(m)
}
