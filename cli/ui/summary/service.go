package summary

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ServiceName returns the name of a service, for Names.
func ServiceName(v *state.Service) string { return v.Name }

// Trouble returns what is wrong with a service, to follow its name: "fails on w06".
func Trouble(v *state.Service) string {
	switch v.Trouble {
	case state.TaskFails:
		nodes := Names(v.In(state.Failing), func(t *state.Slot) string { return cmp.Or(t.Failure.GetNodeName(), "a former node") })
		slices.SortFunc(nodes, formatter.CompareNatural)
		return "fails on " + List(slices.Compact(nodes))
	case state.UpdatePaused:
		return "has a paused update"
	case state.RunFailed:
		return "has failed in its last run"
	case state.TaskWaits:
		return "waits for a node"
	}
	return ""
}

// Service returns how a service is, for the line below its name.
func Service(v *state.Service) string {
	trouble := ""
	if v.Trouble != state.NoTrouble {
		trouble = "It " + Trouble(v) + "."
	}
	switch {
	case v.GetService().GetRemoving():
		return "It is being removed."
	case v.IsJob():
		return sentences(trouble, lastRun(v), nextRun(v))
	case v.Spec().GetExclusive():
		return sentences(update(v), trouble, replicas(v), "At most one container of each slot runs at any time.")
	}
	return sentences(update(v), trouble, replicas(v))
}

func update(v *state.Service) string {
	if !v.Updating() {
		return ""
	}
	if moves := len(v.GetService().GetMoves()); moves > 0 {
		return "It moves " + Count(moves, "task") + " to other nodes."
	}
	how := "updated"
	if v.UpdateState() == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED {
		how = "rolled back"
	}
	done := len(v.In(state.Running))
	return fmt.Sprintf("It is being %s to %s: %s of %s %s done.", how, ServiceVersion(v), Number(done), Count(v.Wanted(), "task"), Verb(done, "is", "are"))
}

// ServiceVersion returns the version of the image that a service should run.
func ServiceVersion(v *state.Service) string {
	return Version(v.GetTemplate().GetContainer().GetImage())
}

func replicas(v *state.Service) string {
	switch up, wanted := v.Up(), v.Wanted(); {
	case wanted == 0 && up == 0:
		return "It has no tasks."
	case up != wanted:
		return fmt.Sprintf("%s of %s %s.", Number(up), Count(wanted, "task"), Verb(up, "runs", "run"))
	case up == 1:
		return "Its task runs on " + state.Where(v.Slots, (*state.Slot).Runs)[0].Task.GetNodeName() + "."
	}
	return fmt.Sprintf("All %s run, on %s.", Count(v.Up(), "task"), Count(nodesOf(v), "node"))
}

// nodesOf returns the number of nodes on which the services run.
func nodesOf(services ...*state.Service) int {
	nodes := map[*state.Node]bool{}
	for _, v := range services {
		for _, t := range state.Where(v.Slots, (*state.Slot).Runs) {
			nodes[t.Node] = true
		}
	}
	return len(nodes)
}

func lastRun(v *state.Service) string {
	switch run := v.LastRun(); run.GetState() {
	case modelv1.JobRunState_JOB_RUN_STATE_UNSPECIFIED:
		return "It has not run yet."
	case modelv1.JobRunState_JOB_RUN_STATE_RUNNING:
		return fmt.Sprintf("Run %d is in progress: %d of %s completed.", run.GetNumber(), v.GetCompleted(), formatter.Count(v.GetCompletions(), "task"))
	case modelv1.JobRunState_JOB_RUN_STATE_COMPLETED:
		return fmt.Sprintf("Run %d has completed.", run.GetNumber())
	default:
		return period(fmt.Sprintf("Run %d has ended: %s", run.GetNumber(), run.GetMessage()))
	}
}

func nextRun(v *state.Service) string {
	if v.GetNextRun() == 0 {
		return ""
	}
	return "The next run starts at " + formatter.NextRun(v.ServiceView) + "."
}

// Stack returns how the services of a stack are.
func Stack(k *state.Stack) string {
	troubled := state.Where(k.Services, func(v *state.Service) bool { return v.Trouble != state.NoTrouble })
	if len(troubled) > 0 {
		shown := troubled[:min(len(troubled), maxListed)]
		return fmt.Sprintf("%s of %s %s attention. ", Number(len(troubled)), Count(len(k.Services), "service"), Verb(len(troubled), "needs", "need")) +
			sentences(Names(shown, func(v *state.Service) string { return v.ShortName() + " " + Trouble(v) + "." })...)
	}
	up, wanted := 0, 0
	for _, v := range k.Services {
		up, wanted = up+v.Up(), wanted+v.Wanted()
	}
	if up < wanted {
		return fmt.Sprintf("%s of %s %s, in %s.", Number(up), Count(wanted, "task"), Verb(up, "runs", "run"), Count(len(k.Services), "service"))
	}
	all := Verb(len(k.Services), "Its service runs", "All "+Count(len(k.Services), "service")+" run")
	return fmt.Sprintf("%s, with %s on %s.", all, Count(up, "task"), Count(nodesOf(k.Services...), "node"))
}

// Slot returns what the task of a slot does, in a few words: "pulls its image, 62 %".
func Slot(t *state.Slot) string {
	switch t.Phase {
	case state.Failing:
		if t.EndedByReboot() {
			return "ended with a reboot of its host"
		}
		if t.Runs() {
			return "runs again after: " + TaskEnd(t.Failure)
		}
		return TaskEnd(t.Failure)
	case state.Lost:
		if t.Service.Spec().GetExclusive() && t.Node.Presence == state.Down {
			return "waits: it is exclusive"
		}
		return "no contact with " + t.Node.Name
	case state.Waiting:
		return t.Task.GetTask().GetReason()
	case state.Starting:
		return step(t)
	case state.Done:
		return "completed"
	}
	return "running"
}

// SlotWithWait is Slot, followed by the time for which the slot still gets no next task.
func SlotWithWait(t *state.Slot) string {
	if t.Wait < time.Second || t.Phase == state.Lost && t.Node.Presence != state.Down {
		return Slot(t)
	}
	return Slot(t) + "; next task in " + Age(t.Wait)
}

// step returns how far a slot is on its way to run.
func step(t *state.Slot) string {
	switch task := t.Task.GetTask(); {
	case task.GetDesired() > taskstate.Running:
		return "is being replaced"
	case len(task.GetNode()) == 0:
		return "gets a node"
	case t.Pull.GetTotal() > 0:
		return fmt.Sprintf("pulls its image, %.0f %%", 100*float64(min(t.Pull.GetReceived(), t.Pull.GetTotal()))/float64(t.Pull.GetTotal()))
	case t.State() == taskstate.Starting:
		return "started, not healthy yet"
	}
	return "is being prepared"
}

// TaskEnd returns why a task has ended, or "" if that is not known.
func TaskEnd(t *controlv1.TaskView) string {
	switch status := t.GetTask().GetStatus(); {
	case status.GetError() != "":
		return strings.TrimPrefix(status.GetError(), "task: ")
	case status.GetState() == taskstate.Complete && t.GetTask().GetRun() == 0:
		return "its program has ended"
	case status.GetState() == taskstate.Failed:
		return fmt.Sprintf("exit code %d", status.GetExitCode())
	}
	return t.GetTask().GetReason()
}

// Elsewhere returns a hint if the revision that fails on one node runs on others, and otherwise "".
func Elsewhere(v *state.Service) string {
	failing := v.In(state.Failing)
	if len(failing) == 0 {
		return ""
	}
	failed, others := failing[0].Failure, map[string]bool{}
	if slices.ContainsFunc(failing, func(t *state.Slot) bool { return t.Failure.GetNodeName() != failed.GetNodeName() }) {
		return ""
	}
	for _, t := range v.In(state.Running, state.Outdated) {
		if t.Task.GetTask().GetRevision() == failed.GetTask().GetRevision() {
			others[t.Task.GetNodeName()] = true
		}
	}
	if len(others) == 0 || others[failed.GetNodeName()] {
		return ""
	}
	return fmt.Sprintf("Version %s runs on %s: look for the cause on %s.", Version(failed.GetImage()), Count(len(others), "other node"), failed.GetNodeName())
}
