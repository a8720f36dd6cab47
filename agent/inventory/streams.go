package inventory

import (
	"cmp"
	"context"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// ReadLogs sends the output of a task. It ignores the references in req. Like the managers, it refuses a task that stores no output.
func (inv Inventory) ReadLogs(ctx context.Context, task []byte, req *controlv1.ReadServiceLogsRequest, send func(*controlv1.ReadServiceLogsResponse) error) error {
	c, err := inv.container(controlv1.Control_ReadServiceLogs_FullMethodName, task)
	if err != nil {
		return err
	}
	if name := c.Spec.ServiceName; c.Spec.Template.GetLogDriver().GetName() == "none" { // the reader would wait for a log for ever
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s has the log driver none, which discards the output of its tasks", name),
			`"ctl service update --log-driver local `+name+`" stores the output of new tasks`)
	}
	tasks := []*controlv1.LogTask{{Id: task, Service: c.Spec.Service.Bytes(), Node: c.Spec.Node.Bytes(), Attributes: placeholder.LogDetails(c.Spec.Placeholders())}}
	own := &localv1.ReadLogsRequest{Tasks: []*localv1.LogPosition{{Task: task}}, Since: req.GetSince(), Until: req.GetUntil(), Tail: req.Tail, Follow: req.GetFollow()}
	return inv.Agent.ReadLogs(ctx, own, func(m proto.Message) error {
		resp, _ := m.(*localv1.ReadLogsResponse) // see Agent
		return send(&controlv1.ReadServiceLogsResponse{Tasks: tasks, Lines: resp.GetLines()})
	})
}

// WatchUsage sends what the container of a task uses, every second. It returns nil when the container has ended.
func (inv Inventory) WatchUsage(ctx context.Context, task []byte, send func(*controlv1.TaskUsage) error) error {
	const method = controlv1.Control_WatchStats_FullMethodName
	if _, err := inv.container(method, task); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	return inv.Agent.WatchUsage(ctx, &controlv1.NodeStatsRequest{Tasks: [][]byte{task}}, func(m *controlv1.NodeStatsResponse) error {
		if len(m.GetTasks()) > 0 {
			return send(m.GetTasks()[0])
		}
		c, err := inv.container(method, task)
		if taskstate.Terminal(c.Status.GetState()) {
			stop()
		}
		return err
	})
}

// actions are the actions of the events of tasks that managers have for the same steps.
var actions = map[worker.Action]string{worker.Started: "running", worker.Withdrawn: "withdrawn", worker.Returned: "returned", worker.Removed: "destroy"}

// WatchEvents calls began when the watch has begun. Then it sends each event between the times of req: its time in Unix
// nanoseconds, its action and the task. The actions are "running", "withdrawn", "returned", the state with which a container has
// exited, and "destroy".
func (inv Inventory) WatchEvents(ctx context.Context, req *controlv1.WatchEventsRequest, began func() error, send func(at int64, action string, task *controlv1.TaskView) error) error {
	if err := rpc.CheckSocketRole(inv.Role, controlv1.Control_WatchEvents_FullMethodName); err != nil {
		return err
	}
	since, until := req.GetSince(), req.GetUntil()
	if until != 0 {
		var stop context.CancelFunc
		ctx, stop = context.WithDeadline(ctx, time.Unix(0, until))
		defer stop()
	}
	first := true
	err := inv.Agent.WatchEvents(ctx, func(batch []worker.Event) error {
		if first { // the events before the request
			first = false
			if err := began(); err != nil || since == 0 {
				return err
			}
		}
		for _, e := range batch {
			if at := e.At.UnixNano(); at >= since && (until == 0 || at <= until) {
				if err := send(at, cmp.Or(actions[e.Action], taskstate.Name(e.Container.Status.GetState())), inv.task(e.Container)); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		return unavailable(err)
	}
	return nil
}
