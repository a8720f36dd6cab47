package nodefault

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/hostreport"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The faults of a host that does not pass the checks of "ctl host check".
const (
	HostCheckFailed Code = "host_check_failed"
	NoMemoryLimits  Code = "no_memory_limits"
	PortsClosed     Code = "ports_closed"
	HostLimited     Code = "host_limited"
)

var hostCheckRows = []*Row{
	forHostProblems(func(p *modelv1.HostProblem) bool { return p.GetBroken() }, "its host fails a check", Row{
		Code: HostCheckFailed, Severity: Warning, Name: "host check failed",
		Meaning: "A [check of the host](host-check.md) has found that a part of Skep does not work there.",
	}),
	forHostProblems(isMemoryLimits, "it gets no tasks with a memory limit, because its host fails a check", Row{
		Code: NoMemoryLimits, Severity: Warning, Name: "no memory limits",
		Meaning: "The kernel of the host runs without the memory cgroup.",
		Effect:  NoTasksWithMemoryLimit, Refusal: Refusal{"cannot limit memory", "cannot limit memory"},
	}),
	forHostProblems(isClosedPorts, "its firewall closes published ports, as this host check shows", Row{
		Code: PortsClosed, Severity: Info, Name: "ports closed",
		Meaning:       "The [firewall of the host](../how-to/firewalls.md) does not admit any other machine to a published port.",
		isConsequence: func(in Input) bool { return in.FeatureLevel == featurelevel.Floor }, // the ports are still open, see LevelObstacles
	}),
	forHostProblems(func(p *modelv1.HostProblem) bool { return !p.GetBroken() && !isClosedPorts(p) }, "its host lacks a feature", Row{
		Code: HostLimited, Severity: Info, Name: "host limited",
		Meaning: "A [check of the host](host-check.md) has found that Skep works there without a feature.",
	}),
}

func isClosedPorts(p *modelv1.HostProblem) bool {
	return p.GetCheck() == hostreport.PublishedPorts && !p.GetBroken()
}

func isMemoryLimits(p *modelv1.HostProblem) bool { return p.GetCheck() == hostreport.MemoryLimits }

// forHostProblems completes the row for the problems that selects accepts. The problem with memory limits belongs only to its
// own row. The details leave out the commands of the problems, because a compromised node must not choose what an operator copies.
func forHostProblems(selects func(*modelv1.HostProblem) bool, text string, row Row) *Row {
	belongs := func(p *modelv1.HostProblem) bool {
		return selects(p) && isMemoryLimits(p) == (row.Code == NoMemoryLimits)
	}
	row.applies = func(in Input) bool { return slices.ContainsFunc(in.Node.GetDescription().GetHostProblems(), belongs) }
	row.describe = func(in Input) Details {
		var names, evidence []string
		for _, p := range in.Node.GetDescription().GetHostProblems() {
			if belongs(p) {
				names, evidence = append(names, p.GetCheck()), append(evidence, p.GetCheck()+": "+p.GetMessage())
			}
		}
		return Details{Text: text + ": " + strings.Join(slices.Compact(names), ", "), Evidence: evidence, Command: "ctl host check", OnHost: true}
	}
	return &row
}
