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
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// successorPeriod is the pause between two looks for failed successors. The managers keep each for 5 s.
	successorPeriod = time.Second
	// servicesTimeout limits one look at the services, and the wait for their starts after the drain.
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

// readTasks returns the tasks of the noted services that still want tasks.
func (d *drain) readTasks(ctx context.Context) ([]*controlv1.TaskView, error) {
	if len(d.services) == 0 {
		return nil, nil
	}
	services, err := conn.ListServices(ctx, d.api, &controlv1.Filter{Ids: slices.Sorted(maps.Keys(d.services))})
	services = slices.DeleteFunc(services, func(v *controlv1.ServiceView) bool { return v.GetDesired() == 0 || v.GetService().GetRemoving() })
	if err != nil || len(services) == 0 {
		return nil, err
	}
	filter := &controlv1.Filter{}
	for _, v := range services {
		filter.Services = append(filter.Services, formatter.ID(v.GetService().GetId()))
	}
	tasks, _, err := conn.ListTasks(ctx, d.api, filter, false)
	return tasks, err
}

// newFailures returns a warning for each service whose first successor has failed, before or after it took over.
func (d *drain) newFailures(ctx context.Context) (warnings []string) {
	ctx, stop := context.WithTimeout(ctx, servicesTimeout)
	defer stop()
	tasks, _ := d.readTasks(ctx) // the next call tries again
	for _, v := range tasks {
		t, service := v.GetTask(), formatter.ID(v.GetTask().GetService())
		state, ofDrain := t.GetStatus().GetState(), t.GetCreatedIndex() > d.node.GetMeta().GetVersion()
		hasFailed := state == taskstate.Rejected || state == taskstate.Failed || taskstate.IsWithdrawn(t.GetStatus())
		if ofDrain && hasFailed && !d.services[service] {
			d.services[service] = true
			warnings = append(warnings, fmt.Sprintf("the successor of %s has failed on node %s: %s", formatter.TaskName(v), v.GetNodeName(), cmp.Or(formatter.FailureText(t.GetStatus()), taskstate.Name(state))))
		}
	}
	return warnings
}

// warnOfOutages names the services without a running task. It gives tasks that start a moment, because under stop-first a single
// replica starts only now.
func (d *drain) warnOfOutages(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	ctx, stop := context.WithTimeout(ctx, servicesTimeout)
	defer stop()
	warnings, starting, err := d.outages(ctx)
	if err != nil {
		d.api.Streams().Warn(fmt.Sprintf("cannot tell whether the services of node %s run elsewhere: %v; see: ctl service ls", d.ref, err))
	}
	for starting && d.api.Pause(ctx) == nil {
		if later, still, err := d.outages(ctx); err == nil {
			warnings, starting = later, still
		}
	}
	d.api.Streams().Warnings(append(d.newFailures(ctx), warnings...))
}

// outages returns a warning for each service without a running task. starting is true if one of them may soon have one.
func (d *drain) outages(ctx context.Context) (warnings []string, starting bool, err error) {
	if len(d.services) == 0 {
		return nil, false, nil
	}
	services, err := conn.ListServicesWithStatus(ctx, d.api, &controlv1.Filter{Ids: slices.Sorted(maps.Keys(d.services))})
	if err != nil {
		return nil, false, err
	}
	for _, v := range services {
		problem := servicestatus.Outage(v.GetStatus())
		if !v.GetStatus().GetDown() {
			continue
		}
		if v.GetStatus().GetState() == servicestatus.Progressing {
			problem, starting = "has no running task yet, one is starting", true
		}
		service := v.GetService().GetSpec().GetName()
		warnings = append(warnings, fmt.Sprintf("service %s %s; see: ctl explain %[1]s", service, problem))
	}
	return warnings, starting, nil
}
