package lookup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/invariant"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An Object is a kind of object that a reference can name.
type Object interface {
	*modelv1.Node | *modelv1.Service | *modelv1.Network | *modelv1.File | *modelv1.JoinToken | *modelv1.User | *store.Task
}

// Ambiguous returns the error for a reference with several matches. Its hint describes them.
func Ambiguous[T Object](snap *store.Snapshot, kind, ref string, matches []T) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%s %s is ambiguous (%d matches found)", kind, ref, len(matches)), chooseID(snap, matches))
}

// chooseID returns a hint that describes the first display.MaxNames matches.
func chooseID[T Object](snap *store.Snapshot, matches []T) string {
	var listed []string
	for _, m := range matches[:min(len(matches), display.MaxNames)] {
		listed = append(listed, describe(snap, m))
	}
	if more := len(matches) - len(listed); more > 0 {
		listed = append(listed, fmt.Sprintf("%d more", more))
	}
	return "use the id of one of them: " + strings.Join(listed, ", ")
}

// idWith returns "ID (dev01, down)". It leaves out empty facts.
func idWith(x id.ID, facts ...string) string {
	return fmt.Sprintf("%s (%s)", x, strings.Join(slices.DeleteFunc(facts, func(f string) bool { return f == "" }), ", "))
}

// enumWords returns the name of a value without its prefix: TOKEN_END_USED_UP becomes "used up". The zero value has none.
func enumWords(value fmt.Stringer, prefix string) string {
	name := strings.TrimSuffix(strings.TrimPrefix(value.String(), prefix), "UNSPECIFIED")
	return strings.ToLower(strings.ReplaceAll(name, "_", " "))
}

func removalText(removing bool) string {
	if removing {
		return "being removed"
	}
	return ""
}

// describe returns the id of an object, with the facts that distinguish it from others.
func describe(snap *store.Snapshot, object any) string {
	switch o := object.(type) {
	case *modelv1.Node:
		return describeNode(o)
	case *modelv1.Service:
		return idWith(id.Of(o.GetId()), o.GetSpec().GetName(), removalText(o.GetRemoving()))
	case *modelv1.Network:
		return idWith(id.Of(o.GetId()), o.GetSpec().GetName(), removalText(o.GetRemoving()))
	case *modelv1.File:
		return idWith(id.Of(o.GetId()), o.GetSpec().GetName(), fmt.Sprintf("version %d", max(o.GetNumber(), 1)), removalText(o.GetRemoving()))
	case *modelv1.JoinToken:
		return idWith(id.Of(o.GetId()), enumWords(o.GetRole(), "ROLE_"), rpc.OneLine(o.GetDescription(), 40), enumWords(o.GetEnd(), "TOKEN_END_"))
	case *modelv1.User:
		return idWith(id.Of(o.GetId()), o.GetName())
	case *store.Task:
		return idWith(o.ID, display.TaskName(snap, o), taskstate.Name(o.Observed))
	}
	invariant.Check(false, "no description for %T", object)
	return ""
}

func describeNode(n *modelv1.Node) string {
	state := enumWords(n.GetStatus().GetState(), "NODE_STATE_")
	if n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING {
		state = "waiting for approval"
	}
	return idWith(id.Of(n.GetId()), display.NodeName(n), enumWords(n.GetRole(), "ROLE_"), state)
}
