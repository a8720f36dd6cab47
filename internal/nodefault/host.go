package nodefault

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/sickness"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The faults of the disks and the container runtime of a host.
const (
	TasksUnresponsive  Code = "tasks_unresponsive"
	JournalUnwritable  Code = "journal_unwritable"
	RuntimeUnavailable Code = "runtime_unavailable"
	DiskUnresponsive   Code = "disk_unresponsive"
	AssignmentsBehind  Code = "assignments_behind"
	UnknownCondition   Code = "unknown_condition"
	DiskPressure       Code = "disk_pressure"
)

var hostRows = []*Row{
	{
		Code: TasksUnresponsive, Severity: Critical, Name: "tasks unresponsive",
		Meaning: "The node cannot observe, start or stop some of its tasks.",
		applies: func(in Input) bool {
			return len(in.status().GetUnresponsiveTasks()) > 0 && sickness.OfNode(in.status()) != 0
		},
		describe: func(in Input) Details {
			cause := sickness.OfNode(in.status())
			text := fmt.Sprintf("it cannot control %d of its tasks, because it %s", len(in.status().GetUnresponsiveTasks()), sickness.Describe(cause).Text)
			return inDaemonLog(text, Repair(cause))
		},
		condition: func(n *modelv1.Node) Condition {
			d := sickness.Describe(sickness.OfNode(n.GetStatus()))
			return Condition{
				Type: "TasksUnresponsive", Name: "tasks unresponsive: " + d.Name,
				Message: "the node " + d.Text + "; " + d.Repair, Since: n.GetStatus().GetUnresponsiveTasks()[0].GetSince(),
			}
		},
	},
	forCondition(Row{
		Code: JournalUnwritable, Severity: Warning, Stored: modelv1.NodeConditionType_NODE_CONDITION_TYPE_JOURNAL_UNWRITABLE,
		Meaning: "The agent cannot write the file in which it records its tasks.",
		Refusal: Refusal{"cannot write its journal", "cannot write their journals"},
	}),
	forCondition(Row{
		Code: RuntimeUnavailable, Severity: Critical, Stored: modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE,
		Meaning: "The node's containerd does not answer.",
		Refusal: Refusal{"has no container runtime", "have no container runtime"},
	}),
	forCondition(Row{
		Code: DiskUnresponsive, Severity: Critical, Stored: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE,
		Meaning: "A write to the disk of the agent or of containerd does not end.",
		Refusal: Refusal{"has a disk that does not answer", "have a disk that does not answer"},
	}),
	forCondition(Row{
		Code: AssignmentsBehind, Severity: Critical, Stored: modelv1.NodeConditionType_NODE_CONDITION_TYPE_ASSIGNMENTS_BEHIND,
		Meaning: "The agent does not apply the changes that its manager sends.",
		Refusal: Refusal{"does not apply its assignments", "do not apply their assignments"},
	}),
	{
		Code: UnknownCondition, Severity: Warning, Name: "unknown condition",
		Meaning: "The node reports a condition that only a newer version knows.",
		Effect:  OnlyTasksWithData, Refusal: unknownRefusal,
		applies: func(in Input) bool { return slices.ContainsFunc(in.status().GetConditions(), isUnknown) },
		describe: func(in Input) Details {
			all := in.status().GetConditions()
			c := all[slices.IndexFunc(all, isUnknown)]
			return inInspect(in, "it gets no new tasks, because it has a fault that this version does not know", c.GetMessage(), since(c.GetSince()))
		},
	},
	forCondition(Row{ // last, because the scheduler tolerates it for more tasks than the others
		Code: DiskPressure, Severity: Warning, Stored: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE,
		Meaning: "The disk with the containers and images is almost full.",
		Refusal: Refusal{"has a full disk", "have a full disk"},
	}),
}

var unknownRefusal = Refusal{"has a fault, see ctl node inspect", "have a fault, see ctl node inspect"}

// RefusalOf returns the refusal for a type of condition, also for an unknown one.
func RefusalOf(kind modelv1.NodeConditionType) Refusal {
	for _, row := range table {
		if row.Stored == kind && kind != 0 {
			return row.Refusal
		}
	}
	return unknownRefusal
}

// forCondition completes the row for a stored condition.
func forCondition(row Row) *Row {
	find := func(in Input) *modelv1.NodeCondition {
		for _, c := range in.status().GetConditions() {
			if c.GetType() == row.Stored {
				return c
			}
		}
		return nil
	}
	row.Name, row.Effect = conditionName(row.Stored), OnlyTasksWithData
	row.applies = func(in Input) bool { return find(in) != nil }
	row.isConsequence = func(in Input) bool { return !slices.Contains(sickness.Conditions(in.status()), find(in)) }
	row.describe = func(in Input) Details {
		c := find(in)
		d := inDaemonLog("it gets no new tasks, because it "+row.Refusal.One, c.GetMessage(), since(c.GetSince()))
		if cause := sickness.OfCondition(c); cause != 0 && len(in.status().GetUnresponsiveTasks()) == 0 { // else TasksUnresponsive has the repair
			d.Evidence = append(d.Evidence, Repair(cause))
		}
		if row.Code == DiskPressure {
			d.Command = "ctl image prune"
		}
		return d
	}
	return &row
}

func isUnknown(c *modelv1.NodeCondition) bool {
	_, known := modelv1.NodeConditionType_name[int32(c.GetType())]
	return !known || c.GetType() == 0
}

// Repair returns the line of evidence that says how to repair a node with unresponsive tasks.
func Repair(cause modelv1.UnresponsiveTask_Cause) string {
	return "on that host: " + sickness.Describe(cause).Repair
}
