// Package teamspec has the rules of teams: which names a team owns, which settings its objects may have, and its limits.
//
//	c := teamspec.NewCheck(team, "shop_web", networkName)
//	c.Settings(spec, template)
//	if c.Failed() { … c.Text(), c.Hint() … }
//
// Package manager/store hides the objects of others, package manager/control applies the rules to each change, and the
// agents separate the containers.
//
// Invariants: it is pure. A field without a decision in fieldRules is refused.
package teamspec

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/networkspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// DefaultConstraint keeps the tasks of a team away from the keys of the swarm.
const DefaultConstraint = "node.role==worker"

// Complete refuses a spec with more entries, or with an entry of more bytes.
const (
	maxStacks      = 100
	maxAllowances  = 200
	maxConstraints = 20
	maxEntryBytes  = 512
)

const defaultChangesPerSecond = 10

// InStack reports whether name is stack, or begins with stack and "_" or "-", in upper or lower case.
func InStack(stack, name string) bool {
	n := len(stack)
	return len(name) >= n && (len(name) == n || IsSeparator(name[n])) && strings.EqualFold(name[:n], stack)
}

// IsSeparator reports whether c can follow the stack in a name.
func IsSeparator(c byte) bool { return c == '_' || c == '-' }

// Owns reports whether the objects with a name belong to the team, which may be nil.
func Owns(team *modelv1.TeamSpec, name string) bool {
	return slices.ContainsFunc(team.GetStacks(), func(stack string) bool { return InStack(stack, name) })
}

// MayJoin reports whether the services of the team may connect to a network.
func MayJoin(team *modelv1.TeamSpec, network string) bool {
	return Owns(team, network) || network == clusterspec.IsolatedNetwork || Allows(team, AllowNetwork, network)
}

// Complete returns a copy of spec with its defaults and without repeated entries, or one error with all faults.
func Complete(spec *modelv1.TeamSpec) (*modelv1.TeamSpec, error) {
	var f faults.List
	out := &modelv1.TeamSpec{Name: spec.GetName(), Limits: DefaultLimits(), ChangesPerSecond: cmp.Or(spec.GetChangesPerSecond(), defaultChangesPerSecond)}
	f.Check(out.GetName() == strings.ToLower(out.GetName()), "the name has capital letters")
	f.Check(len(spec.ProtoReflect().GetUnknown())+len(spec.GetLimits().ProtoReflect().GetUnknown()) == 0, "it has a setting that this version does not know")
	out.Stacks = completeList(&f, "stack", append([]string{spec.GetName()}, spec.GetStacks()...), maxStacks, func(stack string) (string, error) {
		f.Name("name", stack)
		f.Check(!networkspec.IsReserved(stack), "the name %s is reserved", stack)
		return strings.ToLower(stack), nil
	})
	out.Allow = completeList(&f, "allow", spec.GetAllow(), maxAllowances, ParseAllowance)
	slices.Sort(out.Allow)
	out.Constraints = completeList(&f, "constraint", spec.GetConstraints(), maxConstraints, func(text string) (string, error) {
		_, err := constraint.Parse(text)
		return text, err
	})
	if len(out.GetConstraints()) == 0 {
		out.Constraints = []string{DefaultConstraint}
	}
	proto.Merge(out.GetLimits(), spec.GetLimits())
	for _, l := range Limits {
		f.Check(l.Of(out.GetLimits()) >= 0, "the limit for %s is negative", l.Noun)
	}
	return out, f.Err("team " + faults.Truncate(spec.GetName()))
}

func completeList(f *faults.List, what string, entries []string, most int, normalize func(string) (string, error)) (out []string) {
	for _, text := range entries {
		if len(text) > maxEntryBytes {
			f.Check(false, "%s %.40q…: at most %d bytes", what, text, maxEntryBytes)
			continue
		}
		entry, err := normalize(text)
		if f.AddError(what, err); !slices.Contains(out, entry) {
			out = append(out, entry)
		}
		if len(out) > most {
			f.Check(false, "%s: at most %d entries", what, most)
			break
		}
	}
	return out
}

// OnlyWidens reports whether all objects that follow the rules of old follow those of next too. old may be nil.
func OnlyWidens(old, next *modelv1.TeamSpec) bool {
	return slices.Equal(old.GetStacks(), next.GetStacks()) &&
		!slices.ContainsFunc(old.GetAllow(), func(entry string) bool { return !slices.Contains(next.GetAllow(), entry) })
}
