// Package converge waits until services have converged, for the commands that change them.
//
// It owns the flags of these commands. Package progress decides whether a service has converged and
// formats the progress.
package converge

import (
	"context"
	"errors"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/phrase"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Flags returns the flags of a command that waits for tasks.
func Flags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait until the service has converged"},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "wait without showing progress"},
		conn.TimeoutFlag(conn.TaskTimeout),
	}
}

// Wait waits until the service with the id (25 digits) has converged.
func Wait(ctx context.Context, c *cli.Context, api *conn.Conn, id, name string, goal progress.Goal) error {
	s := api.Streams()
	api.Background("ctl service ps " + name)
	w := progress.Waiter{
		Goal:       goal,
		Warn:       s.Warnings,
		OnProgress: func(missing string) { api.Waiting("service %s to converge: %s", name, missing) },
		Open: func(ctx context.Context, broke error) (progress.Source, error) {
			return conn.Watch(ctx, api, controlv1.ControlClient.WatchService, &controlv1.WatchServiceRequest{Ref: id, Parts: true, Pulls: true}, broke)
		},
	}
	if !c.Bool("quiet") {
		w.Screen = &progress.Screen{W: s.Err}
		w.Screen.Width, _ = s.Terminal()
	}
	err := w.Wait(ctx)
	if err == nil {
		return limitError(name, goal)
	}
	if ctx.Err() != nil {
		return err
	}
	if errors.As(err, new(*progress.ImageError)) {
		return iostreams.WithHint(err, "ctl service update --image IMAGE "+name)
	}
	return withHint(err, err, name)
}

// limitError returns an error if a service does not admit the clients that its update has asked for.
func limitError(service string, goal progress.Goal) error {
	if goal.LimitFaults == "" {
		return nil
	}
	err := fmt.Errorf("service %s is updated, but %s", service, phrase.LimitDoesNotWork.With(goal.LimitFaults))
	return &iostreams.Error{Code: iostreams.ExitPartial, Hint: "ctl explain " + service, Err: err}
}

// withHint adds the next command to err, which says that the service name will not converge because of cause.
func withHint(err, cause error, name string) error {
	if down, ok := errors.AsType[*progress.DownError](cause); ok && down.CanRollBack {
		return iostreams.WithHint(err, `"ctl service rollback `+name+`" returns to the former revision`)
	}
	if errors.As(cause, new(*progress.RunError)) {
		return iostreams.WithHint(err, `"ctl service update --force `+name+`" starts another run`)
	}
	return iostreams.WithHint(err, `"ctl service ps `+name+` --no-trunc" shows why`)
}

// WaitAll waits until several services have converged, such as those of a stack. It returns an error for each
// service that will not converge without a change. what describes them, and show is the command that shows
// their tasks.
func WaitAll(ctx context.Context, c *cli.Context, api *conn.Conn, what, show string, services []progress.Member) error {
	g := NewGroup(c, api, what)
	g.Add(services...)
	return g.Wait(ctx, show)
}

// A Group waits for several services, also while the caller still changes others.
type Group struct {
	api      *conn.Conn
	progress progress.Group
	services []progress.Member
}

// NewGroup returns a group without services. what describes them.
func NewGroup(c *cli.Context, api *conn.Conn, what string) *Group {
	g := &Group{api: api}
	g.progress = progress.Group{
		OnProgress: func(missing string) { api.Waiting("%s to converge: %s", what, missing) },
		Read:       g.read,
		Pause:      api.Pause,
	}
	if !c.Bool("quiet") {
		g.progress.Screen = &progress.Screen{W: api.Streams().Err}
		g.progress.Screen.Width, _ = api.Streams().Terminal()
	}
	return g
}

func (g *Group) read(ctx context.Context) (map[string]*controlv1.WatchServiceResponse, error) {
	states, err := readServices(ctx, g.api, g.services)
	switch {
	case err == nil:
		return states, nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case conn.Retryable(err), errdefs.IsNotFound(err), errdefs.IsDeadlineExceeded(err): // an election, or a service was removed between the calls
		return nil, nil
	}
	return nil, err
}

// Add adds services to wait for.
func (g *Group) Add(services ...progress.Member) {
	g.services = append(g.services, services...)
	g.progress.Add(services...)
}

// Result reports whether the service with the name has converged, or will not without a change.
func (g *Group) Result(name string) (converged, failed bool) { return g.progress.Result(name) }

// HasCanaries reports whether the update of the service with the name needs a promotion.
func (g *Group) HasCanaries(name string) bool { return g.progress.HasCanaries(name) }

// WaitUntil shows the progress until enough returns true. Its caller has more to do, so a timeout does not say that the
// operation continues in the background.
func (g *Group) WaitUntil(ctx context.Context, enough func() bool) error {
	return g.progress.WaitUntil(ctx, enough)
}

// Wait does what WaitAll does, for the services of the group.
func (g *Group) Wait(ctx context.Context, show string) error {
	g.api.Background(show)
	failed, err := g.progress.Wait(ctx, nil)
	if err != nil {
		return err
	}
	g.api.Streams().Warnings(g.progress.Warnings())
	var errs []error
	for _, f := range failed {
		errs = append(errs, withHint(fmt.Errorf("service %s: %w", f.Name, f.Err), f.Err, f.Name))
	}
	if len(errs) > 0 { // a limit that does not work would hide their exit code
		return errors.Join(errs...)
	}
	for _, m := range g.services {
		if converged, _ := g.Result(m.Name); converged {
			errs = append(errs, limitError(m.Name, m.Goal))
		}
	}
	return errors.Join(errs...)
}

// readServices returns the present state of the services that exist.
func readServices(ctx context.Context, api *conn.Conn, services []progress.Member) (map[string]*controlv1.WatchServiceResponse, error) {
	wanted := &controlv1.Filter{}
	for _, m := range services {
		wanted.Ids = append(wanted.Ids, formatter.ID([]byte(m.ID)))
	}
	found, err := conn.ListServices(ctx, api, wanted)
	if err != nil {
		return nil, err
	}
	states, filter := make(map[string]*controlv1.WatchServiceResponse), &controlv1.Filter{}
	for _, v := range found {
		if svc := v.GetService(); !svc.GetRemoving() {
			states[string(svc.GetId())] = &controlv1.WatchServiceResponse{Service: v, Complete: true}
			filter.Services = append(filter.Services, formatter.ID(svc.GetId()))
		}
	}
	if len(states) == 0 {
		return states, nil
	}
	tasks, now, err := conn.ListTasks(ctx, api, filter, true)
	for _, state := range states {
		state.Now = now
	}
	for _, t := range tasks {
		if state := states[string(t.GetTask().GetService())]; state != nil {
			state.Tasks = append(state.Tasks, t)
		}
	}
	return states, err
}
