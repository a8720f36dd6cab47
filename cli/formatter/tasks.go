package formatter

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// errorCells limits the width of a task's error, without the quotes.
const errorCells = 30

// Tasks describes the list of tasks.
var Tasks = Table{
	Columns: []Column{
		{"ID", "ID"}, {"Name", "NAME"}, {"Image", "IMAGE"}, {"Node", "NODE"}, {"DesiredState", "DESIRED STATE"},
		{"CurrentState", "CURRENT STATE"}, {"Error", "ERROR"}, {"Ports", "PORTS"}, {"Run", "RUN"}, {"Probe", "PROBE"},
	},
	Default: []Cell{
		{Text: "{{.ID}}", DropOrder: 3}, {Text: "{{.Name}}", MinWidth: 12, Middle: true}, {Text: "{{.Image}}", DropOrder: 2, MinWidth: 12, Middle: true},
		{Text: "{{.Node}}", DropOrder: 5, MinWidth: 10}, {Text: "{{.DesiredState}}", DropOrder: 4}, {Text: "{{.CurrentState}}"},
		{Text: "{{.Error}}", MinWidth: 10}, {Text: "{{.Ports}}", DropOrder: 1, MinWidth: 10},
	},
	Quiet: "ID",
}

// TaskOptions contains additional output options for a list of tasks.
type TaskOptions struct {
	// NoTrunc disables shortening. IDs prints ids instead of names.
	NoTrunc, IDs bool
	// MarkOlder marks the older tasks of a slot in the table.
	MarkOlder bool
	// States contains the current states to show, in lower case. Empty means all.
	States []string
	// HostPorts contains the host ports of the tasks.
	HostPorts HostPorts
}

// unknownState is the current state of a task on a lost node.
const unknownState = "unknown"

// TaskRows returns the rows of tasks, sorted by name, and those of a job by run, the last one
// first. The tasks of a slot that should run come first, then the newer ones. All but the first are marked. now
// is log time in Unix nanoseconds.
func TaskRows(tasks []*controlv1.TaskView, now int64, look TaskOptions) []Row {
	tasks = slices.DeleteFunc(slices.Clone(tasks), func(t *controlv1.TaskView) bool {
		return len(look.States) > 0 && !slices.Contains(look.States, stateName(t))
	})
	slices.SortStableFunc(tasks, func(a, b *controlv1.TaskView) int {
		return cmp.Or(
			compareRuns(a.GetTask(), b.GetTask()),
			natural.Compare(taskName(a, look.IDs), taskName(b, look.IDs)),
			cmp.Compare(historyRank(a), historyRank(b)),
			cmp.Compare(b.GetTask().GetCreatedIndex(), a.GetTask().GetCreatedIndex()),
			cmp.Compare(b.GetTask().GetCreatedAt(), a.GetTask().GetCreatedAt()),
			cmp.Compare(ID(a.GetTask().GetId()), ID(b.GetTask().GetId())))
	})
	rows := make([]Row, 0, len(tasks))
	before := ""
	for _, t := range tasks {
		row := taskRow(t, now, look)
		name := taskName(t, look.IDs)
		slot := name + " " + runNumber(t.GetTask())
		if look.MarkOlder && slot == before {
			row["Name"] = ` \_ ` + name
		}
		before = slot
		rows = append(rows, row)
	}
	return rows
}

// historyRank is 0 for a task that should run, and 1 for the others. A successor that has failed is newer than the task that serves.
func historyRank(t *controlv1.TaskView) int {
	if t.GetTask().GetDesired() <= taskstate.Running {
		return 0
	}
	return 1
}

func taskRow(t *controlv1.TaskView, now int64, look TaskOptions) Row {
	digits := ID(t.GetTask().GetId())
	if !look.NoTrunc {
		digits = Short(digits)
	}
	node := t.GetNodeName()
	switch {
	case look.IDs, node == "" && look.NoTrunc:
		node = ID(t.GetTask().GetNode())
	case node == "": // it was removed
		node = ShortID(t.GetTask().GetNode())
	}
	return Row{
		"ID":           digits,
		"Name":         taskName(t, look.IDs),
		"Image":        imageref.Short(t.GetImage(), look.NoTrunc),
		"Node":         node,
		"DesiredState": Title(taskstate.Name(desiredState(t.GetTask()))),
		"CurrentState": currentState(t, now),
		"Error":        taskError(t, look.NoTrunc),
		"Ports":        look.HostPorts.of(t.GetTask()),
		"Run":          runNumber(t.GetTask()),
		"Probe":        probeAnswers[t.GetTask().GetStatus().GetProbeAnswer()],
	}
}

// probeAnswers names the places at which a container has answered its probe.
var probeAnswers = map[modelv1.ProbeAnswer]string{
	modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK: "loopback",
	modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS:  "address",
}

// TaskName returns the name of a task: "service.slot", or "service.node" without a slot.
func TaskName(t *controlv1.TaskView) string { return taskName(t, false) }

// taskName returns "service.slot", or "service.node" for a task without a slot.
func taskName(t *controlv1.TaskView, ids bool) string {
	service := t.GetServiceName()
	if ids || service == "" {
		service = ID(t.GetTask().GetService())
	}
	if slot := t.GetTask().GetSlot(); slot != 0 {
		return service + "." + strconv.FormatUint(slot, 10)
	}
	return service + "." + ID(t.GetTask().GetNode())
}

// withdrawnState is shown for a task that keeps running although it fails its health check.
const withdrawnState = "withdrawn"

// stateName returns the current state, "unknown" if the node is lost, or "withdrawn".
func stateName(t *controlv1.TaskView) string {
	if t.GetUnknownSince() != 0 {
		return unknownState
	}
	if taskstate.IsWithdrawn(t.GetTask().GetStatus()) {
		return withdrawnState
	}
	return taskstate.Name(t.GetTask().GetStatus().GetState())
}

// currentState returns the state and how long the task has been in it, or the progress of the task's
// image pull.
func currentState(t *controlv1.TaskView, now int64) string {
	if pull := PullProgress(t.GetPull()); pull != "" {
		return Title(stateName(t)) + " " + pull
	}
	at := cmp.Or(t.GetUnknownSince(), WithdrawnSince(t.GetTask()), t.GetStateSince(), t.GetTask().GetStatus().GetAt(), t.GetTask().GetCreatedAt())
	return Title(stateName(t)) + " " + Ago(at, now)
}

// WithdrawnSince returns the log time since which a task is withdrawn, or 0.
func WithdrawnSince(t *modelv1.Task) int64 {
	if !taskstate.IsWithdrawn(t.GetStatus()) {
		return 0
	}
	return t.GetStatus().GetReadiness().GetAt()
}

// FailureText returns the error of a task, or else why it is withdrawn or was at its end. It can be empty.
func FailureText(status *modelv1.TaskStatus) string {
	return cmp.Or(status.GetError(), status.GetReadiness().GetReason())
}

// taskError returns in quotes why a task failed, why it is withdrawn or why it waits.
func taskError(t *controlv1.TaskView, whole bool) string {
	status := t.GetTask().GetStatus()
	text := FailureText(status)
	switch {
	case text != "":
	case status.GetState() == taskstate.Failed && status.GetExitCode() != 0:
		text = phrase.NonZeroExit(status.GetExitCode())
	case !taskstate.Terminal(status.GetState()):
		text = t.GetTask().GetReason()
	}
	text = strings.Join(strings.Fields(text), " ")
	if text == "" {
		return ""
	}
	if !whole {
		text = Cut(text, errorCells)
	}
	return `"` + text + `"`
}

// VolumeFault returns the fault of a cluster volume for which t waits on its node, or "".
func VolumeFault(t *modelv1.Task) string {
	if !volumespec.MayAwaitMount(t) {
		return ""
	}
	return t.GetReason()
}
