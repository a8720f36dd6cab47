package control

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// onlySupplies reports whether the caller of a method for rotations is limited to the secrets that its record names.
func onlySupplies(ctx context.Context) bool { return !rpc.MayOperate(ctx) }

// findToRotate is find within the limits of the caller. A supplier must give the exact name, and cannot tell a secret of
// others from a missing one.
func (ft fileType) findToRotate(ctx context.Context, snap *store.Snapshot, ref string) (*modelv1.File, error) {
	if !onlySupplies(ctx) {
		return ft.find(snap, ref)
	}
	caller, _ := rpc.FromContext(ctx)
	granted := ft == secrets && slices.Contains(snap.User(caller.UserIdentity.User).GetSecrets(), ref)
	x, exists := snap.Holder(ft.claim, ref)
	if !granted || !exists {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "%s %s not found", ft.name, faults.Truncate(ref)),
			"a supplier finds only existing secrets that an admin has named with --secret")
	}
	f := snap.File(x)
	if f.GetSpec().GetTemplateDriver() != "" {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "a supplier cannot rotate secret %s: it is a template, which can read other secrets", ref),
			`supply a plain secret, and let the template read it with {{secret "NAME"}}`)
	}
	return f, nil
}

// waitForOwner counts the request of a supplier as a change by the team that owns the secret.
func (s *Server) waitForOwner(ctx context.Context, ref string) error {
	snap := s.snapshot()
	if _, err := secrets.findToRotate(ctx, snap, ref); err != nil {
		return err
	}
	if team := snap.TeamOf(ref); team != nil {
		return s.teamRates.Wait(ctx, team.GetSpec())
	}
	return nil
}

// refusalForSupplier replaces the errors of checkRotation that can name a service.
func refusalForSupplier(err error, f *modelv1.File) error {
	if !errdefs.IsFailedPrecondition(err) {
		return err
	}
	name, why := f.GetSpec().GetName(), "the update of a service that uses it waits for an operator"
	if filespec.IsRotating(f) {
		why = "another rotation is in progress"
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "secret %s cannot be rotated: %s", name, why),
		fmt.Sprintf(`try again later; "ctl secret inspect --pretty %s" shows an operator its services`, name))
}

// rotationForSupplier returns the fields of r that name no service and no user.
func rotationForSupplier(r *modelv1.FileRotation) *modelv1.FileRotation {
	if r == nil {
		return nil
	}
	return &modelv1.FileRotation{Next: r.GetNext(), State: r.GetState(), StartedAt: r.GetStartedAt(), EndedAt: r.GetEndedAt()}
}
