package control

import (
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createResticJob creates the job "restic". It spells the image without its tag.
func (w *world) createResticJob() (*controlv1.CreateServiceResponse, error) {
	req := swarmtest.Backup(nil)
	req.Spec.Name = "restic"
	req.Template.Container = &modelv1.ContainerSpec{Image: "skep.invalid/backup", Args: []string{"list", "--repository=s3:a.test/b"}}
	return w.CreateService(w.Ctx(), req)
}

func TestTheBackupImageNeedsNoRuleAndRunsNoOtherCode(t *testing.T) {
	w := newWorld(t, 1)
	for _, change := range []*controlv1.UpdateImageTrustRequest{
		{Change: &controlv1.UpdateImageTrustRequest_Add{Add: &modelv1.ImageRule{Pattern: "example.com/shop/*"}}},
		{Change: &controlv1.UpdateImageTrustRequest_Enforce{Enforce: true}},
	} {
		change.RequestId = swarmtest.NewRequestID()
		if _, err := w.UpdateImageTrust(w.Ctx(), change); err != nil {
			t.Fatal(err)
		}
	}
	if resp, err := w.createResticJob(); err != nil || len(resp.GetWarnings()) > 0 {
		t.Fatalf("got %v, %v; want the job without a warning", resp, err)
	}
	if resp, err := w.ResolveImage(w.Ctx(), &controlv1.ResolveImageRequest{Image: backupspec.Image}); resp.GetImage() != backupspec.Image {
		t.Errorf("resolved to %v, %v; want the name", resp, err)
	}
	err := w.Update("restic", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Command = []string{"/data/db/x"} })
	w.WantRefusal(err, errdefs.IsInvalidArgument, "takes no entrypoint", "an image of your own")
	for _, other := range []string{"skep.invalid/backup:1", backupspec.Image + "@sha256:" + strings.Repeat("0", 64)} {
		err := w.Update("restic", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image = other })
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "no rule allows it", "ctl image trust add")
	}
}

func TestTheBackupImageNeedsNoDigest(t *testing.T) {
	w := newWorld(t, 1)
	if _, err := w.createResticJob(); err != nil {
		t.Fatal(err)
	}
	if resp, err := w.CheckSwarm(w.Ctx(), &controlv1.CheckSwarmRequest{}); err != nil || strings.Contains(fmt.Sprint(resp), "skep.invalid") {
		t.Errorf("got %v, %v; want no finding about the image", resp, err)
	}
}

func TestASwarmInFIPSModeRefusesTheBackupImage(t *testing.T) {
	w := newWorldWith(t, 1, true)
	_, err := w.createResticJob()
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "FIPS 140-3", "a backup program of your own")
}
