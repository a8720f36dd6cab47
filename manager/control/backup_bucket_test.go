package control

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	swarmBucket = "s3:s3.example.com/swarm"
	bucketLogin = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=s3cret\n"
)

func (w *world) setBucket(repository, login string) error {
	spec := &modelv1.ClusterSpec{Backup: &modelv1.BackupSchedule{Every: int64(time.Hour), Recipients: []string{"age1a"}, Repository: repository, Login: login}}
	_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: spec})
	return err
}

func (w *world) mustSetBucket(repository, login string) {
	w.Helper()
	if err := w.setBucket(repository, login); err != nil {
		w.Fatal(err)
	}
}

func (w *world) createTeamNamed(name string) error {
	_, err := w.CreateTeam(w.Ctx(), &controlv1.CreateTeamRequest{RequestId: newRequestID(), Spec: &modelv1.TeamSpec{Name: name}})
	return err
}

func volumeBackupTo(repository string) *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: backupspec.Image, Args: backupspec.Task{Action: backupspec.Save, Repository: repository}.Args()}}
}

// newBucketWorld returns a swarm with the secret swarm_s3, and the context for the calls of its supplier.
func newBucketWorld(t *testing.T) (*world, context.Context) {
	w, supplier := newSupplierWorld(t, "swarm_s3")
	w.secret("swarm_s3", bucketLogin)
	return w, supplier
}

func TestTheBucketOfTheSwarmNeedsALoginThatNobodyElseHas(t *testing.T) {
	t.Parallel()
	w, _ := newBucketWorld(t)
	if err := w.createTeamNamed("shop"); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"shop_s3", "used", "rotating"} {
		w.secret(name, bucketLogin)
	}
	w.secret("other", "s3cret")
	w.serviceWith("web", withSecrets("used"))
	w.serviceWith("db-backup", volumeBackupTo("s3:https://s3.example.com/volumes/db"))
	if _, err := w.rotateIfChanged(w.Ctx(), "rotating", "next"); err != nil {
		t.Fatal(err)
	}
	if _, err := w.CreateSecret(w.Ctx(), &controlv1.CreateSecretRequest{RequestId: newRequestID(), Spec: &modelv1.FileSpec{Name: "template", TemplateDriver: "golang"}, Data: []byte(bucketLogin)}); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ repository, login, want string }{
		{swarmBucket, "shop_s3", "belongs to team shop"},
		{swarmBucket, "used", "in use by service web"},
		{swarmBucket, "rotating", "is being rotated"},
		{swarmBucket, "template", "is a template"},
		{swarmBucket, "other", "is not a login for the backups of the swarm: line 1"},
		{swarmBucket, bucketLogin, "no secret has this name"},
		{swarmBucket, "", "both or neither"},
		{"", "swarm_s3", "both or neither"},
		{"rest:https://example.com", "swarm_s3", "want s3:HOST/BUCKET"},
		{"s3:s3.example.com/volumes/swarm", "swarm_s3", "job db-backup saves volumes to this bucket"},
	} {
		if err := w.setBucket(tt.repository, tt.login); err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s with %q: got %v, want %q", tt.repository, tt.login, err, tt.want)
		}
	}
	if b := w.snapshot().Cluster().GetSpec().GetBackup(); b != nil {
		t.Errorf("after refusals, the swarm has %v", b)
	}
	w.mustSetBucket(swarmBucket, "swarm_s3")
}

func TestNobodyElseGetsTheLoginOrTheBucketOfTheSwarmLater(t *testing.T) {
	t.Parallel()
	w, _ := newBucketWorld(t)
	w.replaceTemplate(w.serviceWith("web", withSecrets("swarm_s3")), withSecrets())
	w.mustSetBucket(swarmBucket, "swarm_s3")

	_, err := w.tryServiceWith("thief", withSecrets("swarm_s3"))
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "no service can use it", "ctl secret create")
	_, err = w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "web", Rollback: true})
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "no service can use it", "ctl secret create")
	_, err = w.tryServiceWith("db-backup", volumeBackupTo(swarmBucket+"/db"))
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "reserved for the backups of the swarm", "another bucket")
	if err := w.createTeamNamed("shop"); err != nil {
		t.Fatal(err)
	}
	shop, err := w.ForTeams(w.Ctx(), []string{"shop"}, false)
	if err != nil {
		t.Fatal(err)
	}
	job := swarmtest.Web()
	job.Spec.Name, job.Template = "shop_backup", volumeBackupTo(swarmBucket+"/shop")
	_, err = shop.(controlv1.ControlServer).CreateService(w.Ctx(), job)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "reserved for the backups of the swarm", "another bucket")
	w.WantRefusal(w.createTeamNamed("swarm"), errdefs.IsFailedPrecondition, "would own secret swarm_s3", "--backup-login")
	_, err = w.removeSecret("swarm_s3")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "in use as the login", "--backup-login")

	w.mustSetBucket("", "")
	if _, err := w.removeSecret("swarm_s3"); err != nil {
		t.Errorf("without a bucket: %v", err)
	}
}

func TestOnlyAnAdminRotatesTheLoginOfTheSwarmAndOnlyToALogin(t *testing.T) {
	t.Parallel()
	w, supplier := newBucketWorld(t)
	w.mustSetBucket(swarmBucket, "swarm_s3")
	as := func(role modelv1.UserRole) context.Context {
		return rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, User: "ann", UserRole: role})
	}
	for _, ctx := range []context.Context{supplier, as(modelv1.UserRole_USER_ROLE_OPERATOR)} {
		_, err := w.rotateIfChanged(ctx, "swarm_s3", bucketLogin+"# theirs")
		w.WantRefusal(err, errdefs.IsPermissionDenied, "only an admin", "")
	}
	for i, ctx := range []context.Context{w.Ctx(), as(modelv1.UserRole_USER_ROLE_ADMIN)} {
		_, err := w.rotateIfChanged(ctx, "swarm_s3", "AWS_ACCESS_KEY_ID=id")
		w.WantRefusal(err, errdefs.IsInvalidArgument, "want both", "")
		if _, err := w.rotateIfChanged(ctx, "swarm_s3", bucketLogin+strings.Repeat("#", i+1)); err != nil {
			t.Fatal(err)
		}
		w.continueRotations()
	}
	_, err := w.removeSecret("swarm_s3")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "in use as the login", "--backup-login")
}

func TestARetryMakesAnUploadDueAlsoAfterASuccess(t *testing.T) {
	t.Parallel()
	w, _ := newBucketWorld(t)
	w.mustSetBucket(swarmBucket, "swarm_s3")
	for _, retry := range []bool{false, true} {
		before, err := w.GetCluster(w.Ctx(), &controlv1.GetClusterRequest{})
		if err != nil {
			t.Fatal(err)
		}
		after, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: before.GetCluster().GetSpec(), RetryBackup: retry})
		if isDue := after.GetCluster().GetBackups().GetScheduledAt() > before.GetCluster().GetBackups().GetScheduledAt(); err != nil || isDue != retry {
			t.Errorf("retry %v: a backup is due: %v, %v", retry, isDue, err)
		}
	}
}
