package teams

import (
	"strings"

	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// RuleRisk returns who gets root on every node by a rule of an issuer, or "" if its role does not give that.
func RuleRisk(snap *store.Snapshot, issuer *modelv1.IssuerSpec, rule *modelv1.LoginRule) string {
	role := rule.GetRole()
	if role != modelv1.UserRole_USER_ROLE_ADMIN && role != modelv1.UserRole_USER_ROLE_OPERATOR {
		return ""
	}
	risk := "it gives the role " + rpc.RoleName(role) + " without a team, and so root on every node, to "
	if issuer.GetUrl() != identityspec.TokenIssuer(snap.Cluster()) {
		return risk + "all who get a matching token and to the admins of the issuer"
	}
	_, service, _ := strings.Cut(rule.GetClaims()["sub"], "/service/")
	if team := snap.TeamOf(service); team != nil {
		return risk + "the operators of team " + team.GetSpec().GetName() + ", who can read the tokens of its services"
	}
	return risk + "the matching services and their nodes"
}
