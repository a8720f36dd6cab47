package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Whoever writes to the bucket with the backups of the swarm decides what a restored swarm runs. The checks in this file keep that
// bucket and its login to the admins and the managers, when an admin sets them and with each later change.

const ownLoginHint = "give the bucket credentials of its own: ctl swarm update --backup-login-file FILE"

// validateBackupBucket checks the form of the bucket in a schedule.
func validateBackupBucket(f *faults.List, s *modelv1.BackupSchedule) {
	f.Check((s.GetRepository() == "") == (s.GetLogin() == ""), "backup repository and login: want both or neither")
	if s.GetRepository() != "" {
		_, err := backupspec.ParseBucket(s.GetRepository())
		f.Check(err == nil, "backup repository: %v", err)
	}
}

// admitBackupBucket returns an error if the next schedule has a new bucket or login that others than admins can use.
func admitBackupBucket(tx *store.Tx, next *modelv1.BackupSchedule) error {
	old := tx.Cluster().GetSpec().GetBackup()
	if next.GetRepository() == "" || next.GetRepository() == old.GetRepository() && next.GetLogin() == old.GetLogin() {
		return nil
	}
	x, exists := tx.Holder(store.ClaimSecretName, next.GetLogin())
	if !exists { // the error does not quote the name: it can be the credentials
		return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "backup login: no secret has this name"), ownLoginHint)
	}
	f := tx.File(x)
	if err := cmp.Or(checkLoginIsPrivate(tx.Snapshot, f), secrets.refuseRotating(f), checkLoginData(f, f.GetData())); err != nil {
		return err
	}
	for svc := range tx.Services() {
		if t := tx.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate(); !svc.GetRemoving() && savesVolumesTo(t, next) {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "backup repository: job %s saves volumes to this bucket, so it could replace the backups of the swarm", svc.GetSpec().GetName()),
				"create another bucket for the swarm, with its own credentials")
		}
	}
	tx.Expect(store.KindSecret, f.GetId(), f.GetMeta().GetVersion())
	return tx.RenewAdmissionRules()
}

// checkLoginIsPrivate returns an error if a team, a container or a driver gets the secret f.
func checkLoginIsPrivate(snap *store.Snapshot, f *modelv1.File) error {
	name, reason := f.GetSpec().GetName(), ""
	team, users, volume := snap.TeamOf(name), secrets.users(snap, secrets.versions(snap, f)), clustervolumes.UserOfSecret(snap, f.GetId())
	switch {
	case team != nil:
		reason = fmt.Sprintf("belongs to team %s, which could then replace the backups of the swarm", team.GetSpec().GetName())
	case len(users) > 0:
		reason = fmt.Sprintf("is in use by service %s, which could then replace the backups of the swarm", users[0].service.GetSpec().GetName())
	case volume != nil:
		reason = fmt.Sprintf("is in use by volume %s, whose driver could then replace the backups of the swarm", volume.GetSpec().GetName())
	case f.GetSpec().GetTemplateDriver() != "":
		reason = "is a template, which only a task can fill in"
	default:
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "backup login: secret %s %s", name, reason), ownLoginHint)
}

// checkLoginData returns an error unless data, a version of the secret f, has the credentials of a bucket.
func checkLoginData(f *modelv1.File, data []byte) error {
	if _, err := backupspec.ParseS3Login(data); err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "secret %s is not a login for the backups of the swarm: %v", f.GetSpec().GetName(), err)
	}
	return nil
}

func savesVolumesTo(t *modelv1.TaskTemplate, schedule *modelv1.BackupSchedule) bool {
	task := backupspec.TaskOf(t)
	writes := task.Action == backupspec.Save || task.Action == backupspec.Init
	return writes && backupspec.SameBucket(task.Repository, schedule.GetRepository())
}

// isBackupLogin reports whether f is the login for the backups of the swarm. The transaction then conflicts with a change of the answer.
func isBackupLogin(tx *store.Tx, f *modelv1.File) bool {
	tx.ExpectAdmissionRules()
	return backupspec.IsSwarmLogin(tx.Cluster(), f)
}

// checkBackupLoginRotation returns an error if f is the login, and the caller may not give it this data.
func checkBackupLoginRotation(ctx context.Context, tx *store.Tx, f *modelv1.File, data []byte) error {
	if !isBackupLogin(tx, f) {
		return nil
	}
	caller, known := rpc.FromContext(ctx)
	isAdmin := caller.UserRole == modelv1.UserRole_USER_ROLE_ADMIN || caller.UserRole == modelv1.UserRole_USER_ROLE_UNSPECIFIED // a local user has no role
	if !known || !isAdmin {
		return rpc.Errorf(errdefs.ErrPermissionDenied, "only an admin can rotate secret %s, because it is the login for the backups of the swarm", f.GetSpec().GetName())
	}
	return checkLoginData(f, data)
}

// checkBackupLoginRemoval returns an error if f is the login.
func checkBackupLoginRemoval(tx *store.Tx, f *modelv1.File) error {
	if !isBackupLogin(tx, f) {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "secret %s is in use as the login for the backups of the swarm", f.GetSpec().GetName()),
		"an admin can name another one with: ctl swarm update --backup-login SECRET")
}

// checkBackupLoginOwner returns an error if the team would own the login.
func checkBackupLoginOwner(snap *store.Snapshot, team *modelv1.TeamSpec) error {
	name := snap.Cluster().GetSpec().GetBackup().GetLogin()
	if name == "" || !teamspec.Owns(team, name) {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "team %s would own secret %s, which is the login for the backups of the swarm", team.GetName(), name),
		"create a secret with another name, and run: ctl swarm update --backup-login SECRET")
}

// checkBackupBucket refuses a service that would get the login, or would save volumes to the bucket.
func (a *admission) checkBackupBucket() error {
	c, t := a.tx.Whole().Cluster(), a.templateOf(a.svc.GetTarget())
	schedule := c.GetSpec().GetBackup()
	isLogin := func(r *modelv1.FileReference) bool { return backupspec.IsSwarmLogin(c, a.tx.File(id.Of(r.GetFile()))) }
	switch {
	case schedule.GetRepository() == "":
		return nil
	case slices.ContainsFunc(t.GetSecrets(), isLogin):
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "secret %s is the login for the backups of the swarm, so no service can use it", schedule.GetLogin()),
			"give the service other credentials: ctl secret create NAME FILE")
	case savesVolumesTo(t, schedule):
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the bucket of --repository is reserved for the backups of the swarm"),
			"create another bucket for volumes, with its own credentials")
	}
	return nil
}
