package node

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// successorPeriod is the pause between two looks for failed successors. The managers keep each for 5 s.
	successorPeriod = time.Second
	// servicesTimeout limits one look at the services. The last one follows the wait.
	servicesTimeout = 5 * time.Second
)

// noteService remembers the service of a task that must leave the node, or that has been stopped since the change.
func (d *drain) noteService(v *controlv1.TaskView) {
	t := v.GetTask()
	stopped := t.GetDesired() == taskstate.Shutdown && t.GetDecidedIndex() > d.node.GetMeta().GetVersion()
	if service := formatter.ID(t.GetService()); (v.GetMustLeave() || stopped) && t.GetSlot() != 0 && t.GetRun() == 0 && !d.services[service] {
		d.services[service] = false
	}
}

// readServices returns the noted services that still want tasks, and the tasks that should run.
func (d *drain) readServices(ctx context.Context) ([]*controlv1.ServiceView, []*controlv1.TaskView, error) {
	if len(d.services) == 0 {
		return nil, nil, nil
	}
	services, err := conn.ListServices(ctx, d.api, &controlv1.Filter{Ids: slices.Sorted(maps.Keys(d.services))})
	services = slices.DeleteFunc(services, func(v *controlv1.ServiceView) bool { return v.GetDesired() == 0 || v.GetService().GetRemoving() })
	if err != nil || len(services) == 0 {
		return nil, nil, err
	}
	filter := &controlv1.Filter{Desired: []taskstate.State{taskstate.Ready, taskstate.Running}}
	for _, v := range services {
		filter.Services = append(filter.Services, formatter.ID(v.GetService().GetId()))
	}
	tasks, _, err := conn.ListTasks(ctx, d.api, filter, false)
	return services, tasks, err
}

// newFailures returns a warning for each service whose first successor has failed, while the operator can still end the drain.
func (d *drain) newFailures(ctx context.Context) (warnings []string) {
	ctx, stop := context.WithTimeout(ctx, servicesTimeout)
	defer stop()
	_, tasks, _ := d.readServices(ctx) // the next call tries again
	for _, v := range tasks {
		t, service := v.GetTask(), formatter.ID(v.GetTask().GetService())
		if state := t.GetStatus().GetState(); formatter.IsSuccessor(t) && taskstate.Terminal(state) && !d.services[service] {
			d.services[service] = true
			warnings = append(warnings, fmt.Sprintf("the successor of %s has failed on node %s: %s", formatter.TaskName(v), v.GetNodeName(), cmp.Or(t.GetStatus().GetError(), taskstate.Name(state))))
		}
	}
	return warnings
}

// warnOfOutages names the services of which no task runs or is about to start.
func (d *drain) warnOfOutages(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	ctx, stop := context.WithTimeout(ctx, servicesTimeout)
	defer stop()
	services, tasks, err := d.readServices(ctx)
	if err != nil {
		d.api.Streams().Warn(fmt.Sprintf("cannot tell whether the services of node %s run elsewhere: %v; see: ctl service ls", d.ref, err))
		return
	}
	up := map[string]bool{}
	for _, v := range tasks {
		if state := v.GetTask().GetStatus().GetState(); state >= taskstate.Ready && state <= taskstate.Running && v.GetUnknownSince() == 0 {
			up[string(v.GetTask().GetService())] = true
		}
	}
	for _, v := range services {
		if !up[string(v.GetService().GetId())] {
			d.api.Streams().Warn(fmt.Sprintf("service %s is down, none of its tasks runs; see: ctl explain %[1]s", v.GetService().GetSpec().GetName()))
		}
	}
}
