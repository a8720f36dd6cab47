package conn

import (
	"context"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// maxParallel limits the calls that ReadAll makes at the same time. Further calls wait for one of them.
const maxParallel = 16

// A Result is the answer to a call, or its error.
type Result[A any] struct {
	Answer A
	Err    error
}

// ReadAll makes a reading call for each request, and returns the results in their order. The calls run at the
// same time, for methods that wait for nodes. It retries as Read does, only the calls that need it.
func ReadAll[Q, A any](ctx context.Context, c *Conn, method Method[Q, A], requests []Q) []Result[A] {
	if len(requests) == 0 {
		return nil
	}
	results, done := make([]Result[A], len(requests)), make([]bool, len(requests))
	headers := make([]metadata.MD, len(requests))
	err := c.retry(ctx, reading, func(api controlv1.ControlClient) error {
		var calls errgroup.Group
		calls.SetLimit(maxParallel)
		for i, q := range requests {
			if done[i] {
				continue
			}
			calls.Go(func() error {
				a, err := method(api, ctx, q, grpc.Header(&headers[i]))
				if classify(err) != final {
					return err
				}
				results[i], done[i] = Result[A]{a, err}, true
				return nil
			})
		}
		return calls.Wait()
	})
	for i := range results {
		if !done[i] {
			results[i].Err = err
		} else if results[i].Err == nil {
			c.markStale(headers[i])
		}
	}
	return results
}
