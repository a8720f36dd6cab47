package summary

import (
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Security returns the first two lines about the results of "ctl swarm check", which has the worst first.
func Security(checks []*controlv1.SwarmCheck) Lines {
	failed := state.Where(checks, func(c *controlv1.SwarmCheck) bool { return len(c.GetWeaknesses()) > 0 })
	if len(failed) == 0 {
		return Lines{First: "The swarm passes all " + Count(len(checks), "check") + ".", Second: "They cover its settings, services, nodes and users, but not its hosts."}
	}
	return Lines{
		First:  Number(len(failed)) + " of " + Count(len(checks), "check") + Verb(len(failed), " finds", " find") + " a weakness.",
		Second: "The worst is " + failed[0].GetName() + ", with " + formatter.Severity(failed[0].GetSeverity()) + " severity. Read each command before you run it.",
	}
}
