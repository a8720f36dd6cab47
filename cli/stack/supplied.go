package stack

import (
	"context"
	"crypto/rand"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/stack/stackspec"
)

// placeholder returns the data of a secret until its supplier runs. A secret cannot be empty, and a known text could become the
// password of a service.
func placeholder() []byte { return []byte("not-supplied-" + rand.Text()) }

// createSupplied returns the step create for the secret of a supplier. A secret that someone else has just created is as good.
func (d *deployment) createSupplied(f stackspec.File, create func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		err := create(ctx)
		if err == nil {
			d.streams().Info("secret %s has a placeholder until its supplier replaces the data", f.Spec.GetName())
		}
		if errdefs.IsAlreadyExists(err) {
			return nil
		}
		return err
	}
}
