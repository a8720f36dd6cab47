package control

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withConfig returns a release that has the secret key and the current version of the config conf.
func withConfig(name string) *modelv1.TaskTemplate {
	t := release(name, "key")
	t.Configs = []*modelv1.FileReference{{Name: "conf"}}
	return t
}

// newDeployWorld returns a swarm in which the service web runs the release v1 with the secret "one" and the config "a".
func newDeployWorld(t *testing.T) (*world, id.ID) {
	t.Helper()
	w := newFileWorld(t)
	w.secret("key", "one")
	if _, err := w.CreateConfig(w.Ctx(), &controlv1.CreateConfigRequest{RequestId: newRequestID(), Spec: &modelv1.FileSpec{Name: "conf"}, Data: []byte("a")}); err != nil {
		t.Fatal(err)
	}
	return w, w.serviceWith("web", withConfig("v1"))
}

func (w *world) conf() *modelv1.File { return w.snapshot().NamedFile(configs.kind, "conf") }

func (w *world) tryDeployFile(named *modelv1.File, data string) (id.ID, error) {
	resp, err := w.DeployFile(w.Ctx(), &controlv1.DeployFileRequest{
		RequestId: newRequestID(), Kind: named.GetKind(), Ref: named.GetSpec().GetName(), Replaces: named.GetId(), Data: []byte(data)})
	return id.Of(resp.GetId()), err
}

func (w *world) deployConf(data string) id.ID {
	w.Helper()
	x, err := w.tryDeployFile(w.conf(), data)
	if err != nil {
		w.Fatal(err)
	}
	return x
}

// wantConf checks the data of the config that the service web should run with, and then that of all stored configs.
func (w *world) wantConf(used, stored string) {
	w.Helper()
	var all []string
	for f := range w.snapshot().Files(configs.kind) {
		all = append(all, string(f.GetData()))
	}
	slices.Sort(all)
	got := w.snapshot().File(id.Of(w.View("web").GetTemplate().GetConfigs()[0].GetFile())).GetData()
	if string(got) != used || strings.Join(all, " ") != stored {
		w.Errorf("service web has the config %q, and the managers store %q; want %q and %q", got, all, used, stored)
	}
}

func TestADeployedVersionGetsTheNameAndChangesNoService(t *testing.T) {
	t.Parallel()
	w, web := newDeployWorld(t)
	second := w.deployConf("b")
	if f := w.conf(); id.Of(f.GetId()) != second || f.GetNumber() != 2 || filespec.IsRotated(f) {
		t.Errorf("the name belongs to %v, want the deployed version 2", f)
	}
	w.wantConf("a", "a b")
	w.deploy(web, withConfig("v1"))
	w.wantConf("b", "a b")
	if warnings := w.completeRollback(); strings.Contains(warnings, "rotation") {
		t.Errorf("the rollback warns %q, although no rotation took place", warnings)
	}
	w.wantConf("a", "a b")
}

func TestOnlyVersionsThatAServiceCanNeedAreStored(t *testing.T) {
	t.Parallel()
	w, web := newDeployWorld(t)
	w.deployConf("never used")
	for _, data := range []string{"b", "c", "d"} {
		w.deployConf(data)
		w.deploy(web, withConfig("v1"))
	}
	w.wantConf("d", "c d")
}

func TestRevertedDataGetsItsStoredVersionBack(t *testing.T) {
	t.Parallel()
	w, _ := newDeployWorld(t)
	first := id.Of(w.conf().GetId())
	w.deployConf("b")
	found, err := w.CompareFile(w.Ctx(), &controlv1.CompareFileRequest{Kind: configs.kind, Ref: "conf", Data: []byte("a")})
	if err != nil || id.Of(found.GetVersion()) != first {
		t.Errorf("the comparison found %v, %v; want the first version", found, err)
	}
	if x := w.deployConf("a"); x != first || w.conf().GetNumber() != 3 || w.conf().GetRemoving() {
		t.Errorf("the name belongs to %v, want the first version with the number 3", w.conf())
	}
	w.wantConf("a", "a")
	w.deployConf("c")
	if list, err := w.ListConfigs(w.Ctx(), &controlv1.ListConfigsRequest{}); err != nil || len(list.GetConfigs()) != 1 || list.GetUsers()[0].GetNumber() != 3 {
		t.Errorf("the list is %v, %v; want one config, of which web uses version 3", list, err)
	}
}

func TestOfTwoDeploymentsFromOneVersionOnlyTheFirstChangesIt(t *testing.T) {
	t.Parallel()
	w, _ := newDeployWorld(t)
	read := w.conf()
	second := w.deployConf("b")
	_, err := w.tryDeployFile(read, "c")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "config conf: another deployment or a rotation has just replaced its data", "ctl stack diff")
	if x, err := w.tryDeployFile(read, "b"); err != nil || x != second {
		t.Errorf("with the same data: got %s, %v; want %s", x, err, second)
	}
	w.wantConf("a", "a b")
}

func TestARotationCountsUntilADeploymentHasItsData(t *testing.T) {
	t.Parallel()
	w, web := newDeployWorld(t)
	key := func() *modelv1.File { return w.snapshot().NamedFile(secrets.kind, "key") }
	w.rotate("two")
	_, err := w.tryDeployFile(key(), "three")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "secret key is being rotated", "try again")
	w.endUpdate(web, updateCompleted)
	rotated := key()
	if !filespec.IsRotated(rotated) {
		t.Error("the secret does not count as rotated after a rotation")
	}
	if x, err := w.tryDeployFile(rotated, "two"); err != nil || x != id.Of(rotated.GetId()) || filespec.IsRotated(key()) {
		t.Errorf("after a deployment with the same data: got %s, %v, rotated %v; want the same version, not rotated", x, err, filespec.IsRotated(key()))
	}
	w.rotateFor(web, "three")
	if !filespec.IsRotated(key()) {
		t.Error("the secret does not count as rotated after the second rotation")
	}
}

func TestThePreviousReleaseKeepsTheConfigOfItsDeployment(t *testing.T) {
	t.Parallel()
	for _, next := range []string{"v1", "v2"} { // only the config changes, or the image too
		w, web := newDeployWorld(t)
		w.deployConf("b")
		w.deploy(web, withConfig(next))
		w.rotateFor(web, "two")
		w.rotateFor(web, "three")
		w.completeRollback()
		w.wantRelease("v1 three")
		w.wantConf("a", "a b")
	}
}

func TestThePreviousReleaseGetsTheCurrentVersionOfADeployedSecret(t *testing.T) {
	t.Parallel()
	w, web := newDeployWorld(t)
	if _, err := w.tryDeployFile(w.snapshot().NamedFile(secrets.kind, "key"), "two"); err != nil {
		t.Fatal(err)
	}
	w.deploy(web, withConfig("v2"))
	w.completeRollback()
	w.wantRelease("v1 two")
}

func TestARollbackOfAnUnfinishedDeploymentReturnsToTheSecretThatStillRuns(t *testing.T) {
	t.Parallel()
	w, web := newDeployWorld(t)
	if _, err := w.tryDeployFile(w.snapshot().NamedFile(secrets.kind, "key"), "wrong"); err != nil {
		t.Fatal(err)
	}
	w.replaceTemplate(web, withConfig("v1"))
	w.endUpdate(web, updatePaused)
	if got := w.completeRollback(); !strings.Contains(got, "older version of secret key") {
		t.Errorf("warnings %q, want the older version", got)
	}
	w.wantRelease("v1 one")
}

func TestARollbackKeepsTheRotationOfAConfigThatADeploymentHasReplacedSince(t *testing.T) {
	t.Parallel()
	w, web := newDeployWorld(t)
	w.deploy(web, withConfig("v2"))
	if _, err := w.RotateConfig(w.Ctx(), &controlv1.RotateConfigRequest{RequestId: newRequestID(), Ref: "conf", Data: []byte("b")}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := RotateConfigs(w.Context(), w.DB, slog.New(slog.DiscardHandler)); err != nil {
			t.Fatal(err)
		}
		w.endUpdate(web, updateCompleted)
	}
	w.deployConf("c")
	w.completeRollback()
	w.wantConf("b", "b c")
}

func TestDataThatCannotBeDeployedIsRefused(t *testing.T) {
	t.Parallel()
	w, web := newDeployWorld(t)
	key := w.snapshot().NamedFile(secrets.kind, "key")
	_, err := w.tryDeployFile(key, "")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "the data is empty", "")
	_, err = w.tryDeployFile(&modelv1.File{Spec: w.conf().GetSpec()}, "b")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "want a secret or a config", "")

	withVariable := withConfig("v2")
	withVariable.Container.Env = []string{`KEY={{secret "key"}}`}
	w.deploy(web, withVariable)
	_, err = w.tryDeployFile(key, "a\x00b")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "service web", "without NUL bytes")

	w.Do(&logv1.Operation{Op: &logv1.Operation_PutClusterVolume{PutClusterVolume: &modelv1.ClusterVolume{Id: id.New().Bytes(),
		Spec: &modelv1.ClusterVolumeSpec{Name: "disk", Driver: "csi.test", Secrets: []*modelv1.VolumeSecret{{Key: "k", Secret: key.GetId()}}}}}})
	w.WantDryRun([]*controlv1.TrialChange{{Request: &controlv1.TrialChange_DeployFile{DeployFile: &controlv1.TrialVersion{Kind: secrets.kind, Ref: "key", Size: 3}}}},
		"0 : a deployment cannot change secret key, because volume disk uses it")
}

func TestOnlyAnAdminDeploysTheLoginOfTheSwarmAndOnlyALogin(t *testing.T) {
	t.Parallel()
	w, _ := newBucketWorld(t)
	w.mustSetBucket(swarmBucket, "swarm_s3")
	login := func() *modelv1.File { // as an upload finds it
		x, _ := w.snapshot().Holder(store.ClaimSecretName, "swarm_s3")
		return w.snapshot().File(x)
	}
	compareAndDeploy := func(ctx context.Context, data string) []error {
		_, compared := w.CompareFile(ctx, &controlv1.CompareFileRequest{Kind: secrets.kind, Ref: "swarm_s3", Data: []byte(data)})
		_, deployed := w.DeployFile(ctx, &controlv1.DeployFileRequest{RequestId: newRequestID(), Kind: secrets.kind, Ref: "swarm_s3", Replaces: login().GetId(), Data: []byte(data)})
		return []error{compared, deployed}
	}
	operator := rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, User: "ann", UserRole: modelv1.UserRole_USER_ROLE_OPERATOR})
	for _, err := range slices.Concat(compareAndDeploy(operator, bucketLogin+"# theirs"), compareAndDeploy(operator, bucketLogin)) {
		w.WantRefusal(err, errdefs.IsPermissionDenied, "only an admin", "")
	}
	for _, err := range compareAndDeploy(w.Ctx(), "AWS_ACCESS_KEY_ID=id") {
		w.WantRefusal(err, errdefs.IsInvalidArgument, "want both", "")
	}
	if errs := compareAndDeploy(w.Ctx(), bucketLogin+"# next"); errs[0] != nil || errs[1] != nil || string(login().GetData()) != bucketLogin+"# next" {
		t.Errorf("an admin got %v, want that the login has the new data", errs)
	}
	_, err := w.removeSecret("swarm_s3")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "in use as the login", "--backup-login")
	_, err = w.tryServiceWith("web", withSecrets("swarm_s3"))
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "no service can use it", "ctl secret create")
}
