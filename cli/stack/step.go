package stack

import (
	"context"
	"errors"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
)

// A step removes one object of a stack.
type step struct {
	// text says what the step does, in Docker's words: "Removing network shop_default".
	text string
	do   func(context.Context) error
}

// runAll prints and does all steps, also after errors, and returns these. It stops if no manager answers.
func runAll(ctx context.Context, api *conn.Conn, steps []step) error {
	var faults []error
	for _, s := range steps {
		err := s.run(ctx, api)
		faults = append(faults, err)
		if ctx.Err() != nil || iostreams.Code(err) == iostreams.ExitUnreachable {
			break
		}
	}
	return errors.Join(faults...)
}

func (s step) run(ctx context.Context, api *conn.Conn) error {
	if err := api.Streams().Println("%s", s.text); err != nil {
		return err
	}
	return s.do(ctx)
}

// call returns the function of a step that makes one changing call and prints the warnings in the answer.
func call[Q, A any](api *conn.Conn, method conn.Method[Q, A], q Q) func(context.Context) error {
	return func(ctx context.Context) error {
		resp, err := conn.ChangeInTime(ctx, api, method, q)
		if with, ok := any(resp).(interface{ GetWarnings() []string }); ok && err == nil {
			api.Streams().Warnings(with.GetWarnings())
		}
		return err
	}
}
