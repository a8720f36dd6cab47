package control

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ambiguous returns the error for a reference with several matches. Its hint describes them.
func ambiguous[T any](kind, ref string, matches []T, describe func(T) string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%s %s is ambiguous (%d matches found)", kind, ref, len(matches)), chooseID(matches, describe))
}

// chooseID returns a hint that describes the first maxListedNames matches.
func chooseID[T any](matches []T, describe func(T) string) string {
	var listed []string
	for _, m := range matches[:min(len(matches), maxListedNames)] {
		listed = append(listed, describe(m))
	}
	if more := len(matches) - len(listed); more > 0 {
		listed = append(listed, fmt.Sprintf("%d more", more))
	}
	return "use the id of one of them: " + strings.Join(listed, ", ")
}

// hasDuplicates reports whether two objects have the same name.
func hasDuplicates[T any](objects []T, name func(T) string) bool {
	names := make(map[string]bool)
	for _, o := range objects {
		names[name(o)] = true
	}
	return len(names) < len(objects)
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

func describeNode(n *modelv1.Node) string {
	state := enumWords(n.GetStatus().GetState(), "NODE_STATE_")
	if n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING {
		state = "waiting for approval"
	}
	return idWith(idOf(n.GetId()), nodeName(n), enumWords(n.GetRole(), "ROLE_"), state)
}

func describeService(v *modelv1.Service) string {
	return idWith(idOf(v.GetId()), v.GetSpec().GetName(), removalText(v.GetRemoving()))
}

func describeNetwork(n *modelv1.Network) string {
	return idWith(idOf(n.GetId()), n.GetSpec().GetName(), removalText(n.GetRemoving()))
}

func describeFile(f *modelv1.File) string {
	return idWith(idOf(f.GetId()), f.GetSpec().GetName(), fmt.Sprintf("version %d", max(f.GetNumber(), 1)), removalText(f.GetRemoving()))
}

func describeToken(t *modelv1.JoinToken) string {
	return idWith(idOf(t.GetId()), enumWords(t.GetRole(), "ROLE_"), rpc.OneLine(t.GetDescription(), 40), enumWords(t.GetEnd(), "TOKEN_END_"))
}

func describeUser(u *modelv1.User) string { return idWith(idOf(u.GetId()), u.GetName()) }

func describeTask(snap *store.Snapshot) func(*store.Task) string {
	return func(t *store.Task) string { return idWith(t.ID, shortTaskName(snap, t), taskstate.Name(t.Observed)) }
}
