package formatter

import (
	"cmp"
	"strings"

	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TeamRoles returns the name of a user's role in each team, by the name of the team.
func TeamRoles(grants []*modelv1.Grant) map[string]string {
	roles := map[string]string{}
	for _, g := range grants {
		roles[g.GetTeam()] = rpc.RoleName(g.GetRole())
	}
	return roles
}

// UserRole describes the role of a user: "admin", "supplier of cert", or with teams "operator in shop, viewer in bank".
func UserRole(role modelv1.UserRole, grants []*modelv1.Grant, secrets ...string) string {
	if len(secrets) > 0 {
		return rpc.RoleName(role) + " of " + strings.Join(secrets, ", ")
	}
	parts := make([]string, 0, len(grants))
	if len(grants) > 0 && !rpc.IsTeamRole(role) {
		parts = append(parts, rpc.RoleName(role))
	}
	for _, g := range grants {
		parts = append(parts, rpc.RoleName(g.GetRole())+" in "+g.GetTeam())
	}
	return cmp.Or(strings.Join(parts, ", "), rpc.RoleName(role))
}
