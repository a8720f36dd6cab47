package summary

import (
	"cmp"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withRotation adds the nodes and users for which a rotation of the root waits. After its deadline, that needs attention.
func withRotation(l Lines, s *state.Swarm) Lines {
	r := s.RootRotation
	if s.Contact != state.Live || r.GetBehind() == 0 || r.GetPhase() == modelv1.RootPhase_ROOT_PHASE_TRUST {
		return l
	}
	var names []string
	for _, x := range r.GetStragglers()[:min(len(r.GetStragglers()), maxListed)] {
		if len(x.GetUser()) > 0 {
			names = append(names, "user "+x.GetName())
		} else {
			names = append(names, "node "+cmp.Or(x.GetName(), formatter.ID(x.GetNode())))
		}
	}
	text := "The root rotation waits for " + Count(int(r.GetBehind()), "user") + "." // only admins get their names
	if len(names) > 0 {
		text = "The root rotation waits for " + List(names) + "."
	}
	if more := int(r.GetBehind()) - len(names); len(names) > 0 && more > 0 {
		text += " It waits for " + Number(more) + " more; ctl swarm ca lists them."
	}
	if s.Now >= r.GetDeadline() {
		l.Level, text = max(l.Level, Attention), text+" Its deadline has passed."
	}
	l.Second = sentences(l.Second, text)
	return l
}
