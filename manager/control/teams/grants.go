package teams

import (
	"slices"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// MaxGrants limits the teams of a user or a rule. The leader refuses more.
const MaxGrants = 100

// HasGrant reports whether one of the grants is for a team.
func HasGrant(grants []*modelv1.Grant, t *modelv1.Team) bool {
	return slices.ContainsFunc(grants, func(g *modelv1.Grant) bool { return g.GetTeam() == t.GetSpec().GetName() })
}

// ValidateRole checks the role of a new user or of a rule for logins, and its roles in teams.
func ValidateRole(f *faults.List, role modelv1.UserRole, grants []*modelv1.Grant) {
	if len(grants) == 0 {
		f.Check(rpc.IsRole(role), "role %v: want discovery, viewer, operator, supplier, rotator or admin", role)
		return
	}
	f.Check(len(grants) <= MaxGrants, "%d teams: at most %d", len(grants), MaxGrants)
	want, named := modelv1.UserRole_USER_ROLE_TEAM_VIEWER, map[string]bool{}
	for _, g := range grants[:min(len(grants), MaxGrants)] {
		if g.GetRole() == modelv1.UserRole_USER_ROLE_OPERATOR {
			want = modelv1.UserRole_USER_ROLE_TEAM_OPERATOR
		} else {
			f.Check(g.GetRole() == modelv1.UserRole_USER_ROLE_VIEWER, "team %.70s: role %s: want viewer or operator", g.GetTeam(), rpc.RoleName(g.GetRole()))
		}
		f.Check(!named[g.GetTeam()], "team %.70s is named twice", g.GetTeam())
		named[g.GetTeam()] = true
	}
	f.Check(role == want, "role %v: with these teams, want %v", role, want)
}

// maxSecrets limits the secrets of a supplier or of its rule. The leader refuses more.
const maxSecrets = 20

// ValidateSecrets checks the secrets that a new user or a rule names. They need not exist.
func ValidateSecrets(f *faults.List, role modelv1.UserRole, names []string) {
	if role != modelv1.UserRole_USER_ROLE_SUPPLIER {
		f.Check(len(names) == 0, "role %s: only a supplier has a list of secrets", rpc.RoleName(role))
		return
	}
	f.Check(len(names) > 0 && len(names) <= maxSecrets, "%d secrets: want 1 to %d for a supplier", len(names), maxSecrets)
	for _, name := range names[:min(len(names), maxSecrets)] {
		filespec.ValidateName(f, name)
	}
}

// SortedSecrets returns the names as a user or a rule stores them: sorted, and each one once.
func SortedSecrets(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// Hold returns an error if the team of a grant does not exist. The transaction then conflicts with the removal of one.
func Hold(tx *store.Tx, grants []*modelv1.Grant) error {
	if len(grants) == 0 {
		return nil
	}
	for _, g := range grants {
		if tx.TeamByName(g.GetTeam()) == nil {
			return lookup.NotFound("team", faults.Truncate(g.GetTeam()))
		}
	}
	return tx.RenewAdmissionRules()
}
