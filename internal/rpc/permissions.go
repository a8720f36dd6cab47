package rpc

import (
	"cmp"
	"path"
	"slices"

	"google.golang.org/grpc"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// An Action is an action that one method offers to users, from the policy in the .proto
// file.
type Action struct {
	// Description describe the action, as in the policy: "see the root".
	Description string
	// Method is the name without the service: "GetRoot".
	Method string
	// Roles are the roles that permit the action, those with the fewest permissions
	// first.
	Roles []modelv1.UserRole
	// Teams is true if these roles also permit the action within a team.
	Teams bool
	// Limit describes what roles other than admin cannot do with the method. Empty means
	// no restriction.
	Limit string
}

// restrictions describes restrictions that a method applies to users who are not admins. The
// methods in manager/control enforce them.
var restrictions = map[string]string{
	"RotateJoinToken": "the token is shown to admins only",
	"RotateServiceCA": "only from and to keys that the swarm makes, and not with --now",
	"RotateRoot": "only to a root that the swarm makes, with the certificates' life as it is and an hour or more to follow; " +
		"a rotation that is under way is joined as it is",
	"GetRoot":     "the names of users are shown to admins only",
	"WatchRoot":   "the names of users are shown to admins only",
	"WatchEvents": "events of users and join tokens are told to admins only",
}

// Actions returns the actions that remote users can do with the methods of a service,
// sorted by description.
func Actions(desc *grpc.ServiceDesc) ([]Action, error) {
	methods, err := policies(desc)
	if err != nil {
		return nil, err
	}
	var out []Action
	for name, m := range methods {
		if !m.allows(rpcv1.Who_WHO_USER) || m.policy.GetLocal() {
			continue
		}
		a := Action{Description: m.policy.GetDeed(), Method: path.Base(name), Teams: m.policy.GetTeams(), Limit: restrictions[path.Base(name)]}
		for _, role := range Roles() {
			if Grants(role, m.policy.GetNeeds()) {
				a.Roles = append(a.Roles, role)
			}
		}
		out = append(out, a)
	}
	slices.SortFunc(out, func(a, b Action) int {
		return cmp.Or(cmp.Compare(a.Description, b.Description), cmp.Compare(a.Method, b.Method))
	})
	return out, nil
}

// AllowedFor reports whether a role permits the action.
func (a Action) AllowedFor(role modelv1.UserRole) bool { return slices.Contains(a.Roles, role) }
