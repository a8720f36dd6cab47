// Package converge waits until services have converged, for the commands that change them.
//
// It owns the flags of these commands. Package progress does the waiting, and formats the progress.
package converge

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/id"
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
func Wait(ctx context.Context, c *cli.Context, api *conn.Conn, service, name string, goal convergence.Goal) error {
	x, err := id.Parse(service)
	if err != nil {
		return err
	}
	g := NewGroup(c, api, "service "+name)
	g.BySlot = true
	g.Add(progress.Member{ID: string(x.Bytes()), Name: name, Goal: goal})
	return g.Finish(ctx, "ctl service ps "+name)
}

// AndThen returns the errors of a wait and of the next one. A service that has failed or has left nodes out does not prevent the next
// wait, so that the command names each fault. A timeout or a lost manager does.
func AndThen(ctx context.Context, err error, next func() error) error {
	switch {
	case err == nil:
		return next()
	case ctx.Err() != nil, !errors.As(err, new(*iostreams.Error)), iostreams.Code(err) == iostreams.ExitUnreachable:
		return err
	}
	return Join(err, next())
}

// Join is errors.Join, except that a failure decides the exit code. ExitPartial would say that the rest is done.
func Join(errs ...error) error {
	errs = flatten(errs)
	if slices.ContainsFunc(errs, func(err error) bool { return iostreams.Code(err) != iostreams.ExitPartial }) {
		for i, err := range errs {
			if iostreams.Code(err) == iostreams.ExitPartial {
				errs[i] = &iostreams.Error{Code: iostreams.ExitError, Err: err}
			}
		}
	}
	if len(errs) == 1 {
		return errs[0]
	}
	return errors.Join(errs...)
}

// flatten returns the errors that are not nil, and the parts of joined ones.
func flatten(errs []error) (all []error) {
	for _, err := range errs {
		if joined, ok := err.(interface{ Unwrap() []error }); ok {
			all = append(all, flatten(joined.Unwrap())...)
		} else if err != nil {
			all = append(all, err)
		}
	}
	return all
}

// WaitAll waits until several services have converged, such as those of a stack. It returns an error for each
// service that will not converge without a change. what describes them, and show is the command that shows
// their tasks.
func WaitAll(ctx context.Context, c *cli.Context, api *conn.Conn, what, show string, services []progress.Member) error {
	g := NewGroup(c, api, what)
	g.Add(services...)
	return g.Finish(ctx, show)
}

// A Group waits for several services.
type Group struct {
	progress.Waiter
	api *conn.Conn
}

// NewGroup returns a group without services. what describes them.
func NewGroup(c *cli.Context, api *conn.Conn, what string) *Group {
	g := &Group{api: api}
	g.OnProgress = func(missing string) { api.Waiting("%s to converge: %s", what, missing) }
	g.Open = func(ctx context.Context, services [][]byte, broke error) (progress.Source, error) {
		watch, err := conn.WatchStatus(ctx, api, services, broke)
		if err != nil {
			return nil, err
		}
		return watch, nil
	}
	if !c.Bool("quiet") {
		g.Screen = &progress.Screen{W: api.Streams().Err}
		g.Screen.Width, _ = api.Streams().Terminal()
	}
	return g
}

// Finish does what WaitAll does, for the services of the group. A timeout says that the operation continues
// in the background.
func (g *Group) Finish(ctx context.Context, show string) error {
	g.api.Background(show)
	outcomes, err := g.Wait(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, o := range outcomes {
		switch {
		case o.Fault != nil && g.BySlot:
			errs = append(errs, iostreams.WithHint(o.Fault, convergence.HintOf(o.Fault, o.Name)))
		case o.Fault != nil:
			errs = append(errs, iostreams.WithHint(fmt.Errorf("service %s: %w", o.Name, o.Fault), convergence.HintOf(o.Fault, o.Name)))
		case o.Partial != nil:
			errs = append(errs, &iostreams.Error{Code: iostreams.ExitPartial, Hint: convergence.HintOf(o.Partial, o.Name), Err: o.Partial})
		}
		if o.Warning != "" {
			g.api.Streams().Warn(o.Warning)
		}
	}
	return Join(errs...)
}
