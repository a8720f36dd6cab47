package stack

import (
	"context"
	"crypto/rand"
	"encoding/hex"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/stack/stackspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// placeholderLabel marks a secret whose first version is a placeholder. ctl cannot read the data of a secret.
const placeholderLabel = "skep.stack.placeholder"

// withFirstData returns a declared secret as a deployment creates it.
func withFirstData(f stackspec.File) stackspec.File {
	f.Data = firstData(f)
	if f.Declared == stackspec.Supplied {
		f.Spec = &modelv1.FileSpec{Name: f.Spec.GetName(), Labels: map[string]string{placeholderLabel: "true"}}
	}
	return f
}

// hasPlaceholder reports whether nobody has replaced the placeholder of a secret yet.
func hasPlaceholder(stored *modelv1.File) bool {
	return stored.GetSpec().GetLabels()[placeholderLabel] != "" && stored.GetNumber() <= 1
}

// firstData returns the data with which a deployment creates a declared secret. The placeholder of a supplier is random too,
// because a known text could become the password of a service.
func firstData(f stackspec.File) []byte {
	if f.Declared == stackspec.Supplied {
		return []byte("not-supplied-" + rand.Text())
	}
	var random [16]byte
	_, _ = rand.Read(random[:]) // it never returns an error
	return hex.AppendEncode(nil, random[:])
}

// createDeclared returns the step create for a declared secret. A secret that someone else has just created is as good.
func (d *deployment) createDeclared(f stackspec.File, create func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		err := create(ctx)
		if err == nil && f.Declared == stackspec.Supplied {
			d.streams().Info("secret %s has a placeholder until its supplier replaces the data", f.Spec.GetName())
		}
		if errdefs.IsAlreadyExists(err) {
			return nil
		}
		return err
	}
}
