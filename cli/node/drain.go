package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A drain is the wait for the tasks that must leave a changed node, because of its availability or its labels.
type drain struct {
	api  *conn.Conn
	ref  string
	node *modelv1.Node // after the change
	// deadline is that of the request, negative for never. limit is the time for the wait, and not shorter.
	deadline, limit time.Duration
	// soft is true if a task can stay on the node after the deadline, as for the minimum of its service.
	soft bool

	// waitedFor has the ids of all tasks that had to leave.
	waitedFor map[string]bool
	// left are those that were still there at the last look.
	left []*controlv1.TaskView
	// allStopped is true if the managers had told all tasks to stop at the last look.
	allStopped bool
	// blocked has the ids of the tasks that have kept running for their service, and overdue of those that did so after the deadline.
	blocked, overdue map[string]bool
	// late has those that the deadline has stopped, by id. The managers can have deleted them since.
	late map[string]*controlv1.TaskView
	// services has the ids of the replicated services that lose a task here. The value is true after a warning about a successor.
	services map[string]bool
	// unconfirmed are those whose stop the node has not confirmed, because it has no contact with the managers.
	unconfirmed []*controlv1.TaskView
}

// wait returns when the tasks have left. Scripts cut the power after it, so it succeeds only when the managers stop or have
// stopped all of them. That is certain after the deadline, so then a stuck task or a lost manager only causes a warning. A soft
// deadline does not give that certainty.
func (d *drain) wait(ctx context.Context) error {
	s := d.api.Streams()
	d.waitedFor, d.late, d.services = map[string]bool{}, map[string]*controlv1.TaskView{}, map[string]bool{}
	d.blocked, d.overdue = map[string]bool{}, map[string]bool{}
	unfinished := d.follow(ctx)
	defer d.warnOfOutages(ctx)
	if len(d.late) > 0 {
		s.Warn("stopped at the deadline, before a successor took over: " + taskNames(slices.Collect(maps.Values(d.late))))
	}
	if len(d.unconfirmed) > 0 {
		s.Warn("node " + d.ref + " does not answer, so these tasks can still run there: " + taskNames(d.unconfirmed))
	}
	hint := fmt.Sprintf("the drain continues; %q shows what the tasks wait for", "ctl explain "+d.ref)
	switch {
	case unfinished == "":
	case ctx.Err() != nil:
		return iostreams.WithHint(fmt.Errorf("interrupted while waiting for %s", unfinished), hint)
	case !d.deadlineStopsAll():
		return iostreams.WithHint(fmt.Errorf("gave up after %v waiting for %s", d.limit, unfinished), hint)
	default:
		s.Warn("the deadline has passed and all tasks are being stopped, no longer waiting for " + unfinished)
	}
	return nil
}

// deadlineStopsAll reports whether it is certain that the managers stop all tasks by the deadline.
func (d *drain) deadlineStopsAll() bool { return d.deadline >= 0 && (!d.soft || d.allStopped) }

// newBlocks returns a warning for each task that the minimum of its service has begun to keep running.
func (d *drain) newBlocks() []string {
	var tasks []*controlv1.TaskView
	for _, v := range d.left {
		if x := string(v.GetTask().GetId()); v.GetBlocked() != "" && !d.blocked[x] {
			d.blocked[x], tasks = true, append(tasks, v)
		}
	}
	return formatter.BlockedTasks(tasks)
}

// afterDeadline is the time for which a drain is still followed after its deadline, to see which tasks the deadline stops.
const afterDeadline = time.Second

// follow shows the progress on a terminal. It returns "" when the tasks have left, or else what it has waited for.
func (d *drain) follow(ctx context.Context) (unfinished string) {
	ctx, stop := context.WithTimeout(ctx, max(d.limit, d.deadline+afterDeadline))
	defer stop()
	screen := progress.Screen{W: d.api.Streams().Err}
	screen.Width, _ = d.api.Streams().Terminal()
	defer screen.Draw(nil)
	unfinished = "the tasks to leave node " + d.ref
	var checked time.Time
	for began := time.Now(); ; {
		switch err := d.look(ctx); {
		case err == nil && len(d.left) == 0, errdefs.IsNotFound(err): // the tasks of a removed node are replaced
			return ""
		case err == nil:
			unfinished = fmt.Sprintf("%s to leave node %s: %s", formatter.Count(uint64(len(d.left)), "task"), d.ref, taskNames(d.left))
			if blocked := formatter.BlockedTasks(d.left); len(blocked) > 0 {
				unfinished += "; " + blocked[0]
			}
		case ctx.Err() == nil:
			unfinished = fmt.Sprintf("the tasks to leave node %s: %v", d.ref, err)
			if d.deadlineStopsAll() && time.Since(began) >= d.deadline {
				return unfinished
			}
		}
		if time.Since(checked) >= successorPeriod {
			for _, text := range append(d.newFailures(ctx), d.newBlocks()...) {
				screen.Draw(nil)
				d.api.Streams().Warn(text)
			}
			checked = time.Now()
		}
		if screen.Width > 0 {
			screen.Draw([]progress.Line{{Text: "waiting for " + unfinished}})
		}
		if d.api.Pause(ctx) != nil {
			return unfinished
		}
	}
}

// look reads the tasks of the node.
func (d *drain) look(ctx context.Context) error {
	tasks, now, err := conn.ListTasks(ctx, d.api, &controlv1.Filter{Nodes: []string{formatter.ID(d.node.GetId())}}, false)
	if err != nil {
		return err
	}
	d.noteDeleted(tasks, now)
	d.left, d.unconfirmed, d.allStopped = nil, nil, true
	for _, v := range tasks {
		t := v.GetTask()
		stopped := t.GetDesired() > taskstate.Running
		// A node without contact reports no end.
		silent := v.GetUnknownSince() != 0 || d.node.GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY
		switch {
		case !v.GetMustLeave():
		case stopped && silent:
			d.unconfirmed = append(d.unconfirmed, v)
		default:
			d.left, d.waitedFor[string(t.GetId())] = append(d.left, v), true
			d.allStopped = d.allStopped && stopped
			d.soft = d.soft || v.GetBlocked() != "" // the minimum can be newer than the request
			if v.GetBlocked() != "" && now >= d.node.GetLeaveBy() {
				d.overdue[string(t.GetId())] = true
			}
		}
		needsSuccessor := d.waitedFor[string(t.GetId())] && t.GetSlot() != 0 && !d.overdue[string(t.GetId())]
		if by := d.node.GetLeaveBy(); needsSuccessor && stopped && by != 0 && t.GetDesiredAt() >= by {
			d.late[string(t.GetId())] = v
		}
		d.noteService(v)
	}
	return nil
}

// noteDeleted counts a task as late if it ran at the last look, and is missing from tasks after the deadline. The managers delete a
// stopped task at once if failed successors have filled the history of its slot.
func (d *drain) noteDeleted(tasks []*controlv1.TaskView, now int64) {
	if by := d.node.GetLeaveBy(); by == 0 || now < by {
		return
	}
	for _, v := range d.left {
		x := string(v.GetTask().GetId())
		awaitedSuccessor := v.GetTask().GetDesired() <= taskstate.Running && v.GetTask().GetSlot() != 0 && !d.overdue[x]
		if awaitedSuccessor && !slices.ContainsFunc(tasks, func(v *controlv1.TaskView) bool { return string(v.GetTask().GetId()) == x }) {
			d.late[x] = v
		}
	}
}

// maxNamedTasks limits the names in a message. It counts the others.
const maxNamedTasks = 5

func taskNames(tasks []*controlv1.TaskView) string {
	var names []string
	for _, t := range tasks {
		names = append(names, formatter.TaskName(t))
	}
	slices.SortFunc(names, natural.Compare)
	if more := len(names) - maxNamedTasks; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamedTasks], ", "), more)
	}
	return strings.Join(names, ", ")
}
