package uitest

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli/formatter"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Weak returns the swarm of Healthy with findings of each severity, users and join tokens.
func Weak() *Swarm {
	s := Healthy()
	weakness := func(object, detail string, commands ...string) *controlv1.Weakness {
		return &controlv1.Weakness{Object: object, Detail: detail, Commands: commands}
	}
	s.Checks = []*controlv1.SwarmCheck{
		{Name: "join-tokens", Severity: controlv1.Severity_SEVERITY_HIGH}, {Name: "encryption", Severity: controlv1.Severity_SEVERITY_HIGH},
		{Name: "autolock", Severity: controlv1.Severity_SEVERITY_HIGH, Risk: "a copy of a manager's disk gives all secrets and the root key", Weaknesses: []*controlv1.Weakness{
			weakness("swarm", "the keys on the managers' disks are not locked", "ctl swarm update --autolock"),
		}},
		{Name: "host-users", Severity: controlv1.Severity_SEVERITY_MEDIUM, Risk: "root in these containers is root on their nodes", Omitted: 3, Weaknesses: []*controlv1.Weakness{
			weakness("monitoring_grafana", "it has the users of the host", "ctl service update --userns private monitoring_grafana"),
			weakness("shop_web", "it has the users of the host", "ctl service update --userns private shop_web"),
		}},
		{Name: "node-loss", Severity: controlv1.Severity_SEVERITY_MEDIUM, Risk: "the loss of one node stops these services", Weaknesses: []*controlv1.Weakness{
			weakness("shop_orders-db", "its volume is pinned to w04"),
		}},
		{Name: "volume-backups", Severity: controlv1.Severity_SEVERITY_MEDIUM}, {Name: "registry-loss", Severity: controlv1.Severity_SEVERITY_LOW},
		{Name: "default-userns", Severity: controlv1.Severity_SEVERITY_LOW, Risk: "new services get the users of the host", Weaknesses: []*controlv1.Weakness{
			weakness("swarm", "the default is --userns host", "ctl swarm update --default-userns private"),
		}},
	}
	s.Accounts = []*modelv1.User{
		{Name: "old-job", Role: modelv1.UserRole_USER_ROLE_OPERATOR, Current: &modelv1.Certificate{NotAfter: Ago(time.Hour)}},
		{Name: "on-call", Role: modelv1.UserRole_USER_ROLE_ADMIN, Current: &modelv1.Certificate{NotAfter: Ago(-8 * time.Hour)}, Login: &modelv1.Login{EndsAt: Ago(-2 * time.Hour)}},
		{Name: "dashboard", Role: modelv1.UserRole_USER_ROLE_VIEWER, Current: &modelv1.Certificate{NotAfter: Ago(-20 * time.Hour)}},
		{Id: ID("laptop"), Name: "laptop", Role: modelv1.UserRole_USER_ROLE_VIEWER, Current: &modelv1.Certificate{NotAfter: Ago(-time.Hour)}},
	}
	s.LockedOut = [][]byte{ID("laptop")}
	s.Tokens = []*modelv1.JoinToken{
		{Id: ID("rack 7"), Description: "rack 7", Uses: 4, Used: []*modelv1.TokenUse{{}}, ExpiresAt: Ago(-time.Hour)},
		{Id: ID("rack 6"), Description: "rack 6", Uses: 4, ExpiresAt: Ago(-time.Hour), End: modelv1.TokenEnd_TOKEN_END_REVOKED},
	}
	return s
}

// CheckSwarm implements the Control service. It counts the requests for each advisory check in Calls.
func (m *Manager) CheckSwarm(ctx context.Context, q *controlv1.CheckSwarmRequest, _ ...grpc.CallOption) (*controlv1.CheckSwarmResponse, error) {
	return call(ctx, m, "CheckSwarm", func(s *Swarm) *controlv1.CheckSwarmResponse {
		for _, name := range q.GetAdvisory() {
			s.Calls["CheckSwarm "+name]++
		}
		return &controlv1.CheckSwarmResponse{Checks: slices.DeleteFunc(slices.Clone(s.Checks), func(c *controlv1.SwarmCheck) bool {
			return slices.Contains(formatter.AdvisoryChecks(), c.GetName()) && !slices.Contains(q.GetAdvisory(), c.GetName())
		})}
	})
}

// ListUsers implements the Control service.
func (m *Manager) ListUsers(ctx context.Context, _ *controlv1.ListUsersRequest, _ ...grpc.CallOption) (*controlv1.ListUsersResponse, error) {
	return call(ctx, m, "ListUsers", func(s *Swarm) *controlv1.ListUsersResponse {
		return &controlv1.ListUsersResponse{Users: s.Accounts, LockedOut: s.LockedOut}
	})
}

// ListTokens implements the Control service.
func (m *Manager) ListTokens(ctx context.Context, _ *controlv1.ListTokensRequest, _ ...grpc.CallOption) (*controlv1.ListTokensResponse, error) {
	return call(ctx, m, "ListTokens", func(s *Swarm) *controlv1.ListTokensResponse { return &controlv1.ListTokensResponse{Tokens: s.Tokens} })
}
