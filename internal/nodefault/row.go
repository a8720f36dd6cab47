package nodefault

import (
	"slices"
	"strings"
	"time"

	units "github.com/docker/go-units"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Code identifies a row in metrics and in JSON.
type Code string

// Severity states how urgently a fault needs an operator.
type Severity int

// The values of Severity.
const (
	// Info means that the fault is usual for a while, for example during an upgrade, or that an operator may accept it. It raises no alert.
	Info Severity = iota
	// Warning means that the fault needs an operator, but does not make the requests of clients fail.
	Warning
	// Critical means that the requests of clients can fail now.
	Critical
)

// String returns "info", "warning" or "critical".
func (s Severity) String() string { return [...]string{"info", "warning", "critical"}[s] }

// An Effect is what a fault means for the placement of new tasks.
type Effect int

// The values of Effect.
const (
	NoEffect Effect = iota
	NoNewTasks
	// OnlyTasksWithData means that the node gets no new tasks. If it only lacks disk space, it gets those whose data it has.
	OnlyTasksWithData
	NoTasksWithNetworks
	// LastChoiceWithNetworks means that the node gets a task that exchanges packets with other nodes only if no other node can take it.
	LastChoiceWithNetworks
	// SecondChoiceWithNetworks means that other nodes are preferred for a task that exchanges packets with other nodes. The node
	// comes before those with LastChoiceWithNetworks, and it does not keep a successor waiting.
	SecondChoiceWithNetworks
	// NoNewerTasks means that the node gets no tasks that need a higher feature level. The scheduler compares the levels itself.
	NoNewerTasks
	NoTasksWithMemoryLimit
)

// String returns which new tasks the node gets, for the manual.
func (e Effect) String() string {
	return [...]string{
		NoEffect:                 "all",
		NoNewTasks:               "none",
		OnlyTasksWithData:        "none, but a node that only lacks disk space gets those whose data it has",
		NoTasksWithNetworks:      "only without networks",
		LastChoiceWithNetworks:   "with shared networks or published ports, only if no other node can take them",
		SecondChoiceWithNetworks: "with shared networks or published ports, only if no node without this fault can take them",
		NoNewerTasks:             "only if the agent supports their settings",
		NoTasksWithMemoryLimit:   "only without a memory limit",
	}[e]
}

// A Row is one thing that can be wrong with a node.
type Row struct {
	Code     Code
	Severity Severity
	// Name has two or three words, for tables: "disk pressure".
	Name string
	// Meaning explains the fault in the manual.
	Meaning string
	// Contact is true if the row says whether the node answers. Views show these rows as the state of the node, and not
	// among its other faults.
	Contact bool

	// Effect applies to new tasks. If the scheduler takes it from [Restricting], applies may read only Input.Node.
	Effect Effect
	// Refusal completes the reason of a task that waits, for a row that [Restricting] can return.
	Refusal Refusal
	// Stored is the type of the NodeCondition that the row stands for, or 0.
	Stored modelv1.NodeConditionType

	// whileDown is true if the row also holds for a node that is down. The reports of such a node are out of date.
	whileDown bool
	applies   func(Input) bool
	// isConsequence, if not nil, reports whether another fault of the node explains this one. [Of] then leaves it out.
	isConsequence func(Input) bool
	// describe is called only if the row applies.
	describe func(Input) Details
	// condition, if not nil, lists the fault among the [Conditions] although it is not stored as one.
	condition func(*modelv1.Node) Condition
}

// A Refusal says why nodes get no task. It follows their number: 1 "has a full disk", 2 "have a full disk".
type Refusal struct{ One, Many string }

// Details describe a fault of one node.
type Details struct {
	// Text follows the name of the node, and has no period: "it is down for 3 minutes".
	Text string
	// Evidence has the facts behind the fault and its repair, one on each line. [Of] removes empty lines.
	Evidence []string
	// Command corrects the fault or shows more about it.
	Command string
	// OnHost is true if Command works only on the host of the node.
	OnHost bool
}

// OnHostNote is the line of evidence for a command that works only on the host of the node.
const OnHostNote = "run the command on the machine"

// Notes returns the evidence, and where to run the command.
func (d Details) Notes() []string {
	if d.OnHost {
		return append(slices.Clip(d.Evidence), OnHostNote)
	}
	return d.Evidence
}

// DaemonLog is the command that shows on a host why its daemon does not work.
const DaemonLog = "journalctl -u skep -n 50"

// inDaemonLog returns the details of a fault about which the log of the node's daemon says more.
func inDaemonLog(text string, evidence ...string) Details {
	return Details{Text: text, Evidence: evidence, Command: DaemonLog, OnHost: true}
}

// inInspect returns the details of a fault about which "ctl node inspect" says more.
func inInspect(in Input, text string, evidence ...string) Details {
	return Details{Text: text, Evidence: evidence, Command: "ctl node inspect --pretty " + in.Ref}
}

// since formats the start of a fault, from Unix nanoseconds. For 0 it returns "".
func since(at int64) string {
	if at == 0 {
		return ""
	}
	return "since " + time.Unix(0, at).UTC().Format("2006-01-02 15:04 MST")
}

// duration returns "3 minutes". A negative duration counts as 0.
func duration(d time.Duration) string { return strings.ToLower(units.HumanDuration(max(0, d))) }
