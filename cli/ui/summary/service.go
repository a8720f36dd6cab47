package summary

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ServiceName returns the name of a service, for Names.
func ServiceName(s *state.Service) string { return s.Name }

// Trouble returns what is wrong with a service, to follow its name: "fails on w06".
func Trouble(s *state.Service) string {
	switch s.Trouble {
	case state.TaskFails:
		nodes := Names(s.In(state.Failing), func(slo *state.Slot) string { return cmp.Or(slo.Failure.GetNodeName(), "a former node") })
		slices.SortFunc(nodes, natural.Compare)
		if !slices.ContainsFunc(s.In(state.Failing), func(slo *state.Slot) bool { return !slo.Withdrawn() }) {
			return "fails its health check on " + List(slices.Compact(nodes))
		}
		return "fails on " + List(slices.Compact(nodes))
	case state.MisplacedData:
		return "writes its data outside its volume"
	case state.NotUpdated:
		return "has a task of an earlier version"
	case state.NoNode:
		return "runs on no node"
	case state.ProgramEnded:
		return "has ended, although it has a port or a health check"
	case state.OnlyLoopback:
		return "answers only on loopback"
	case state.UpdatePaused:
		return "has a paused update"
	case state.RunFailed:
		return "has failed in its last run"
	case state.TaskWaits:
		if slices.ContainsFunc(s.In(state.Waiting), func(slo *state.Slot) bool { return formatter.VolumeFault(slo.Task.GetTask()) != "" }) {
			return "waits for its volume"
		}
		return "waits for a node"
	}
	return ""
}

// Service returns how a service is, for the line below its name.
func Service(s *state.Service) string {
	trouble := ""
	if s.Trouble != state.NoTrouble {
		trouble = "It " + Trouble(s) + "."
	}
	switch {
	case s.GetService().GetRemoving():
		return "It is being removed."
	case s.IsJob():
		return sentences(trouble, lastRun(s), nextRun(s))
	case s.Spec().GetExclusive():
		return sentences(update(s), trouble, replicas(s), "At most one container of each slot runs at any time.")
	}
	return sentences(update(s), trouble, replicas(s))
}

func update(s *state.Service) string {
	if !s.Updating() {
		return ""
	}
	if why := s.GetService().GetUpdate().GetBlocked(); why != "" {
		return "Its update waits, because " + why + "."
	}
	if moves := len(s.GetService().GetMoves()); moves > 0 {
		return "It moves " + Count(moves, "task") + " to other nodes."
	}
	if n := min(s.Canaries(), s.Wanted()); s.AwaitsPromotion() {
		return fmt.Sprintf("Version %s runs in %s of %s as a canary, and waits for its promotion.", ServiceVersion(s), Number(n), Count(s.Wanted(), "task"))
	} else if n > 0 {
		return fmt.Sprintf("Version %s starts in %s of %s as a canary.", ServiceVersion(s), Number(n), Count(s.Wanted(), "task"))
	}
	how := "updated"
	if s.UpdateState() == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED {
		how = "rolled back"
	}
	done := len(s.In(state.Running))
	return fmt.Sprintf("It is being %s to %s: %s of %s %s done.", how, ServiceVersion(s), Number(done), Count(s.Wanted(), "task"), Verb(done, "is", "are"))
}

// ServiceVersion returns the version of the image that a service should run.
func ServiceVersion(s *state.Service) string {
	return Version(s.GetTemplate().GetContainer().GetImage())
}

func replicas(s *state.Service) string {
	switch up, wanted := s.Up(), s.Needed(); {
	case wanted == 0 && up == 0:
		return "It has no tasks."
	case slices.ContainsFunc(s.Slots, (*state.Slot).Withdrawn):
		return fmt.Sprintf("%s of %s %s connections.", Number(up), Count(wanted, "task"), Verb(up, "gets", "get"))
	case wanted == 1 && up == 0:
		return "Its task does not run."
	case up != wanted:
		return fmt.Sprintf("%s of %s %s.", Number(up), Count(wanted, "task"), Verb(up, "runs", "run"))
	case up == 1:
		return "Its task runs on " + state.Where(s.Slots, (*state.Slot).Runs)[0].Task.GetNodeName() + "."
	}
	return fmt.Sprintf("All %s run, on %s.", Count(s.Up(), "task"), Count(nodesOf(s), "node"))
}

// nodesOf returns the number of nodes on which the services run.
func nodesOf(services ...*state.Service) int {
	nodes := map[*state.Node]bool{}
	for _, s := range services {
		for _, slo := range state.Where(s.Slots, (*state.Slot).Runs) {
			nodes[slo.Node] = true
		}
	}
	return len(nodes)
}

func lastRun(s *state.Service) string {
	switch run := s.LastRun(); run.GetState() {
	case modelv1.JobRunState_JOB_RUN_STATE_UNSPECIFIED:
		return "It has not run yet."
	case modelv1.JobRunState_JOB_RUN_STATE_RUNNING:
		return fmt.Sprintf("Run %d is in progress: %d of %s completed.", run.GetNumber(), s.GetCompleted(), formatter.Count(s.GetCompletions()+s.GetLeftOut(), "task"))
	case modelv1.JobRunState_JOB_RUN_STATE_COMPLETED:
		if run.GetLeftOut() > 0 {
			return fmt.Sprintf("Run %d has completed, but %s.", run.GetNumber(), formatter.LeftOut(run))
		}
		return fmt.Sprintf("Run %d has completed.", run.GetNumber())
	default:
		return period(fmt.Sprintf("Run %d has ended: %s", run.GetNumber(), run.GetMessage()))
	}
}

func nextRun(s *state.Service) string {
	if s.GetNextRun() == 0 {
		return ""
	}
	return "The next run starts at " + formatter.NextRun(s.ServiceView) + "."
}

// Stack returns how the services of a stack are.
func Stack(stack *state.Stack) string {
	troubled := state.Where(stack.Services, func(s *state.Service) bool { return s.Trouble != state.NoTrouble })
	if len(troubled) > 0 {
		shown := troubled[:min(len(troubled), maxListed)]
		return fmt.Sprintf("%s of %s %s attention. ", Number(len(troubled)), Count(len(stack.Services), "service"), Verb(len(troubled), "needs", "need")) +
			sentences(Names(shown, func(s *state.Service) string { return s.ShortName() + " " + Trouble(s) + "." })...)
	}
	up, wanted := 0, 0
	for _, s := range stack.Services {
		up, wanted = up+s.Up(), wanted+s.Needed()
	}
	if wanted == 1 && up == 0 {
		return "Its task does not run."
	}
	if up < wanted {
		return fmt.Sprintf("%s of %s %s, in %s.", Number(up), Count(wanted, "task"), Verb(up, "runs", "run"), Count(len(stack.Services), "service"))
	}
	all := Verb(len(stack.Services), "Its service runs", "All "+Count(len(stack.Services), "service")+" run")
	return fmt.Sprintf("%s, with %s on %s.", all, Count(up, "task"), Count(nodesOf(stack.Services...), "node"))
}

// Slot returns what the task of a slot does, in a few words: "pulls its image, 62 %".
func Slot(s *state.Slot) string {
	switch s.Phase {
	case state.Failing:
		if s.HostRebooted() {
			return "ended with a reboot of its host"
		}
		if u := s.Unresponsive(); u != nil {
			return sickness.TaskText(s.Node.Name, u)
		}
		if s.Withdrawn() {
			return "withdrawn: " + TaskEnd(s.Task)
		}
		if s.Runs() {
			return "runs again after: " + TaskEnd(s.Failure)
		}
		return TaskEnd(s.Failure)
	case state.Lost:
		if s.Service.Spec().GetExclusive() && s.Node.Presence == state.Down {
			return "waits: it is exclusive"
		}
		return "no contact with " + s.Node.Name
	case state.Waiting:
		return s.Task.GetTask().GetReason()
	case state.Starting:
		return step(s)
	case state.Done:
		return "completed"
	}
	if s.Successor != nil {
		return "running; " + formatter.SuccessorStep(s.Successor)
	}
	return "running"
}

// SlotWithWait is Slot, followed by the time for which the slot still gets no next task.
func SlotWithWait(s *state.Slot) string {
	if s.Wait < time.Second || s.Phase == state.Lost && s.Node.Presence != state.Down {
		return Slot(s)
	}
	return Slot(s) + "; next task in " + Age(s.Wait)
}

// step returns how far a slot is on its way to run.
func step(s *state.Slot) string {
	switch task := s.Task.GetTask(); {
	case task.GetDesired() > taskstate.Running:
		return "is being replaced"
	case len(task.GetNode()) == 0:
		return "gets a node"
	case s.Pull.GetTotal() > 0:
		return fmt.Sprintf("pulls its image, %.0f %%", 100*float64(min(s.Pull.GetReceived(), s.Pull.GetTotal()))/float64(s.Pull.GetTotal()))
	case s.State() == taskstate.Starting:
		return "started, not healthy yet"
	}
	return "is being prepared"
}

// TaskEnd returns why a task has ended or is withdrawn, or "" if that is not known.
func TaskEnd(t *controlv1.TaskView) string {
	switch status := t.GetTask().GetStatus(); {
	case formatter.FailureText(status) != "":
		return strings.TrimPrefix(formatter.FailureText(status), "task: ")
	case status.GetState() == taskstate.Complete && t.GetTask().GetRun() == 0:
		return "its program has ended"
	case status.GetState() == taskstate.Failed:
		return fmt.Sprintf("exit code %d", status.GetExitCode())
	}
	return t.GetTask().GetReason()
}

// Elsewhere returns a hint if the revision that fails on one node runs on others, and otherwise "".
func Elsewhere(s *state.Service) string {
	failing := s.In(state.Failing)
	if len(failing) == 0 {
		return ""
	}
	failed, others := failing[0].Failure, map[string]bool{}
	if slices.ContainsFunc(failing, func(slo *state.Slot) bool { return slo.Failure.GetNodeName() != failed.GetNodeName() }) {
		return ""
	}
	for _, slo := range s.In(state.Running, state.Outdated) {
		if slo.Task.GetTask().GetRevision() == failed.GetTask().GetRevision() {
			others[slo.Task.GetNodeName()] = true
		}
	}
	if len(others) == 0 || others[failed.GetNodeName()] {
		return ""
	}
	return fmt.Sprintf("Version %s runs on %s: look for the cause on %s.", Version(failed.GetImage()), Count(len(others), "other node"), failed.GetNodeName())
}
