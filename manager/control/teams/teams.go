// Package teams has what all parts of the control API need to keep a team within its bounds. Handlers call CheckName before
// they look anything up, and turn a teamspec.Check into an error with Refusal. A NodeScope stands between the server of a
// team and the agents.
//
// Package teamspec has the rules, and package store hides the objects of others. Package control has the records of teams.
//
// Invariant: a refusal does not depend on whether an object of another team exists.
package teams

import (
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CheckName returns an error if the caller may not create an object with the name.
func CheckName(snap *store.Snapshot, kind, name string) error {
	if snap.InScope(name) {
		return nil
	}
	var prefixes []string
	for t := range snap.Teams() {
		for _, stack := range t.GetSpec().GetStacks() {
			prefixes = append(prefixes, stack+"_")
		}
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "%s %.100s: the name belongs to no team in which the user is an operator", kind, name),
		"begin the name with "+strings.Join(prefixes, " or ")+"; an admin can add a stack: ctl team update --stack NAME TEAM")
}

// NamePrefix returns how a name must begin that the managers choose for the caller. It is empty unless the caller has exactly one team.
func NamePrefix(snap *store.Snapshot) (prefix string) {
	for t := range snap.Teams() {
		if prefix != "" || !snap.IsForTeams() {
			return ""
		}
		prefix = t.GetSpec().GetName() + "_"
	}
	return prefix
}

// NewCheck begins the check of an object of the team.
func NewCheck(snap *store.Snapshot, team *modelv1.Team, name string) *teamspec.Check {
	return teamspec.NewCheck(team.GetSpec(), name, func(x []byte) string { return snap.Network(id.Of(x)).GetSpec().GetName() })
}

// brokenRulesError marks the results of Refusal.
type brokenRulesError struct {
	error
	check *teamspec.Check
}

func (e brokenRulesError) Unwrap() error { return e.error }

// Refusal returns the error for the rules that an object breaks, or nil. c may be nil.
func Refusal(kind, name string, c *teamspec.Check) error {
	if c == nil || !c.Failed() {
		return nil
	}
	return brokenRulesError{rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "%s %s: %s", kind, name, c.Text()), c.Hint()), c}
}

// BrokenRules returns the check of err if that is a result of Refusal with no other error joined to it, or else nil. The transaction has
// then written the object, so a dry run can continue with that object.
func BrokenRules(err error) *teamspec.Check {
	broken, _ := err.(brokenRulesError) //nolint:errorlint // a joined error must not match
	return broken.check
}

// ViolatedConstraint returns a constraint that keeps the team from the node, or "". team may be nil.
func ViolatedConstraint(team *modelv1.Team, n *modelv1.Node) string {
	g, err := schedule.GroupOf(id.ID{}, nil, team)
	if err != nil {
		return err.Error()
	}
	return g.ViolatedConstraint(new(schedule.NodeOf(n)))
}

// Unsatisfied begins the result of NodeFault for a node that violates a constraint of the team.
const Unsatisfied = "does not satisfy"

// NodeFault returns why a node gets no task of a team, such as "runs an older version", or "". team may be nil.
func NodeFault(team *modelv1.Team, n *modelv1.Node) string {
	if c := ViolatedConstraint(team, n); c != "" {
		return Unsatisfied + " " + c
	}
	if team != nil && !featurelevel.HasSupportedAgent(n) {
		return "runs an older version"
	}
	return ""
}

// HasNode reports whether a node satisfies the constraints of a revision and of a team, which may be nil.
func HasNode(snap *store.Snapshot, team *modelv1.Team, r *modelv1.Revision) bool {
	return suitableNodes(snap, team, r) > 0
}

// ExcludesNodes reports whether the constraints of a team keep a revision from a node that satisfies its own.
func ExcludesNodes(snap *store.Snapshot, team *modelv1.Team, r *modelv1.Revision) bool {
	return suitableNodes(snap, team, r) < suitableNodes(snap, nil, r)
}

func suitableNodes(snap *store.Snapshot, team *modelv1.Team, r *modelv1.Revision) (count uint64) {
	g, _ := schedule.GroupOf(id.Of(r.GetService()), r, team) // with an unreadable placement, more nodes count
	for n := range snap.Nodes() {
		if g.ViolatedConstraint(new(schedule.NodeOf(n))) == "" {
			count++
		}
	}
	return count
}
