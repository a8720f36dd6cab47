package conn

import (
	"context"
	"errors"
)

// Each calls do for each object that a command names. It continues after an error, but
// stops when ctx ends.
func Each(ctx context.Context, refs []string, do func(ctx context.Context, ref string) error) error {
	var errs []error
	for _, ref := range refs {
		if err := do(ctx, ref); err != nil {
			errs = append(errs, err)
			if ctx.Err() != nil {
				break
			}
		}
	}
	if len(errs) == 1 {
		return errs[0]
	}
	return errors.Join(errs...)
}

// EachOnce is Each without repeated references. After the removal of an object, its name would match another one by the
// beginning of its id.
func EachOnce(ctx context.Context, refs []string, do func(ctx context.Context, ref string) error) error {
	seen := make(map[string]bool, len(refs))
	return Each(ctx, refs, func(ctx context.Context, ref string) error {
		if seen[ref] {
			return nil
		}
		seen[ref] = true
		return do(ctx, ref)
	})
}
