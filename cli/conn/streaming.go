package conn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Streaming returns the action of a command that runs until it is interrupted. The limit
// from --timeout applies only while no manager answers; act has to enforce it.
func Streaming(s *iostreams.Streams, act func(ctx context.Context, c *cli.Context, api *Conn, limit time.Duration) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		api, limit, err := open(s, c)
		if err != nil {
			return err
		}
		defer api.Close()
		return api.checkConnection(c.Context, act(c.Context, c, api, limit))
	}
}

// Open opens a stream that ends with ctx. open makes the call and waits for the first answer, for at
// most limit. Open tries other hosts only while no manager has accepted the call.
func Open[S any](ctx context.Context, c *Conn, limit time.Duration, open func(context.Context, controlv1.ControlClient) (S, error)) (s S, err error) {
	ctx, end := context.WithCancelCause(ctx)
	late := time.AfterFunc(limit, func() { end(errNoAnswer) })
	c.unwatch()
	var lost error
	err = c.retry(ctx, opening, func(api controlv1.ControlClient) (err error) {
		if s, err = open(ctx, api); classify(err) == unknown {
			lost, err = err, nil // the manager may have accepted it
		}
		return err
	})
	if !late.Stop() && errors.Is(context.Cause(ctx), errNoAnswer) {
		return s, iostreams.WithHint(fmt.Errorf("gave up after %v waiting for %s", limit, c.waiting), "use a longer --timeout")
	}
	return s, cmp.Or(err, lost)
}
