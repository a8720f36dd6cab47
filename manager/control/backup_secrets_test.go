package control

import (
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// addVolumeBackup creates the job db-backup with the secrets key and login.
func (w *world) addVolumeBackup() {
	w.secret("key", "password")
	w.secret("login", bucketLogin)
	job := volumeBackupTo("s3:s3.example.com/volumes/db")
	job.Secrets = []*modelv1.FileReference{{Name: "key", Target: backupspec.PasswordFile}, {Name: "login", Target: backupspec.LoginFile}}
	w.serviceWith("db-backup", job)
}

func TestTheKeyOfVolumeBackupsGetsNoOtherData(t *testing.T) {
	t.Parallel()
	w, supplier := newSupplierWorld(t, "key")
	w.addVolumeBackup()
	const kind, hint = modelv1.FileKind_FILE_KIND_SECRET, "ctl volume backup create --name db --repository NEW_LOCATION --login-file FILE --key-file NEW_KEY"
	_, rotation := w.rotateIfChanged(w.Ctx(), "key", "other")
	_, comparison := w.CompareFile(w.Ctx(), &controlv1.CompareFileRequest{Kind: kind, Ref: "key", Data: []byte("other")})
	_, deployment := w.DeployFile(w.Ctx(), &controlv1.DeployFileRequest{RequestId: newRequestID(), Kind: kind, Ref: "key", Data: []byte("other")})
	for _, err := range []error{rotation, comparison, deployment} {
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "secret key is the key of volume backups", hint)
	}
	if _, err := w.rotateIfChanged(supplier, "key", "other"); !errdefs.IsPermissionDenied(err) || strings.Contains(fmt.Sprint(err, rpc.HintOf(err)), "db") {
		t.Errorf("a supplier got %v, want a refusal without the name of the job", err)
	}
	if _, err := w.DeployFile(w.Ctx(), &controlv1.DeployFileRequest{RequestId: newRequestID(), Kind: kind, Ref: "key", Data: []byte("password")}); err != nil {
		t.Errorf("a deployment of the same data: %v", err)
	}
}

func TestThePasswordOfAnotherProgramCanBeRotated(t *testing.T) {
	t.Parallel()
	w, _ := newSupplierWorld(t, "key")
	w.secret("key", "password")
	web := withSecrets("key")
	web.Secrets[0].Target = backupspec.PasswordFile
	w.serviceWith("web", web)
	if _, err := w.rotateIfChanged(w.Ctx(), "key", "other"); err != nil {
		t.Error(err)
	}
}

func TestTheLoginOfVolumeBackupsIsRotatedOnlyToALogin(t *testing.T) {
	t.Parallel()
	w, _ := newSupplierWorld(t, "login")
	w.addVolumeBackup()
	for data, want := range map[string]string{"s3cret": "line 1: want NAME=VALUE", "AWS_ACCESS_KEY_ID=id": "s3 needs AWS_SECRET_ACCESS_KEY"} {
		_, err := w.rotateIfChanged(w.Ctx(), "login", data)
		w.WantRefusal(err, errdefs.IsInvalidArgument, "the new data is not a login: "+want, "")
	}
	if _, err := w.rotateIfChanged(w.Ctx(), "login", bucketLogin+"# new\r\n"); err != nil {
		t.Error(err)
	}
}
