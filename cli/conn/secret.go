package conn

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/sealed"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// SecretHas reports whether a secret with the name exists and has the data. The managers compare the data, and change nothing.
func SecretHas(ctx context.Context, c *Conn, name string, data sealed.Secret) (bool, error) {
	resp, err := ReadForChange(ctx, c, controlv1.ControlClient.GetSecret, &controlv1.GetSecretRequest{Ref: name})
	if f := resp.GetSecret(); err == nil {
		_, err = ChangeInTime(ctx, c, controlv1.ControlClient.UpdateSecret, &controlv1.UpdateSecretRequest{
			RequestId: RequestID(), Ref: name, Version: f.GetMeta().GetVersion(), Spec: f.GetSpec(), SameData: data.Reveal(),
		})
	}
	if errdefs.IsInvalidArgument(err) || errdefs.IsNotFound(err) {
		return false, nil
	}
	return err == nil, err
}
