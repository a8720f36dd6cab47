package control

import (
	"context"
	"crypto/subtle"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/textfile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkBackupSecret returns an error if the backups of the swarm or of volumes depend on f, and f must not get this data. A backup job
// does not run when its secret changes, so no failed update would undo the change.
func checkBackupSecret(ctx context.Context, tx *store.Tx, f *modelv1.File, data []byte) error {
	if err := checkBackupLoginRotation(ctx, tx, f, data); err != nil || f.GetKind() != modelv1.FileKind_FILE_KIND_SECRET {
		return err
	}
	for _, u := range secrets.users(tx.Snapshot, secrets.versions(tx.Snapshot, f)) {
		t := tx.Revision(id.Of(u.service.GetId()), u.service.GetTarget()).GetTemplate()
		isAt := func(target string) bool {
			return backupspec.HasImage(t) && slices.Contains(u.versions, id.Of(backupspec.SecretAt(t, target).GetFile()))
		}
		if isAt(backupspec.PasswordFile) && subtle.ConstantTimeCompare(f.GetData(), data) == 0 {
			return refuseNewPassword(ctx, f, u.service.GetSpec().GetName(), t)
		}
		if isAt(backupspec.LoginFile) {
			if err := checkVolumeLogin(f, data, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// refuseNewPassword returns the refusal of other data for f, which is the password of a job with the template t.
func refuseNewPassword(ctx context.Context, f *modelv1.File, job string, t *modelv1.TaskTemplate) error {
	const text = "secret %s is the key of volume backups, and other data would not open them"
	if onlySupplies(ctx) { // a supplier must not learn the names of the job and its volume
		return rpc.Errorf(errdefs.ErrPermissionDenied, text, f.GetSpec().GetName())
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, text, f.GetSpec().GetName()),
		"keep the old key file for the old backups, and start a new repository with: "+backupspec.NewKeyCommand(job, t))
}

// checkVolumeLogin returns an error if a job with the template t could not read data, a version of f, as its login.
func checkVolumeLogin(f *modelv1.File, data []byte, t *modelv1.TaskTemplate) error {
	if f.GetSpec().GetTemplateDriver() != "" { // only the node knows the result
		return nil
	}
	text, err := textfile.Decode(data)
	if err == nil {
		_, err = backupspec.ParseLogin(string(text), backupspec.TaskOf(t).Repository)
	}
	if err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "secret %s is the login of volume backups, and the new data is not a login: %v", f.GetSpec().GetName(), err)
	}
	return nil
}
