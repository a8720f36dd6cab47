package containerd_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/testenv"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// runRestic runs a container of the backup image in a user namespace, and returns the image.
func (th *testHost) runRestic() *localv1.Image {
	th.t.Helper()
	_, printed := th.run(private(&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: backupspec.Image, Command: []string{backupspec.ResticFile, "version"}}}))
	found, err := th.runtime.Images(th.ctx)
	if err != nil || len(found) != 1 || !strings.Contains(printed, "restic 0.") {
		th.t.Fatalf("got %q and the images %v, %v; want the version of restic and one image", printed, found, err)
	}
	return found[0]
}

func TestANodeMakesTheBackupImageFromItsOwnFiles(t *testing.T) {
	bin, _ := filepath.Abs("../../bin")
	testenv.Need(t, testenv.Requirement(filepath.Join(bin, backupspec.Restic))) // of "make runtime"
	if containerdtest.RanInOpenRoot(t) {
		return
	}
	certificates := filepath.Join(t.TempDir(), "ca.pem")
	t.Setenv("PATH", os.Getenv("PATH")+":"+bin)
	t.Setenv("SSL_CERT_FILE", certificates)
	th := newTestHost(t)
	first := th.runRestic()
	if got, err := th.runtime.ResolveImage(th.ctx, backupspec.Image, nil); got != backupspec.Image {
		t.Errorf("resolved to %q, %v; want the name", got, err)
	}
	if again := th.runRestic(); again.GetPulledAt() != first.GetPulledAt() {
		t.Error("the image was made again without a change")
	}
	th.must(os.WriteFile(certificates, []byte("another CA"), 0o644))
	if th.runRestic().GetDigest() == first.GetDigest() {
		t.Error("the image has the former certificates")
	}
	if removed, _, err := th.runtime.PruneImages(th.ctx, true, false); len(removed) != 1 {
		t.Errorf("pruned %v, %v; want the image", removed, err)
	}
	th.runRestic()
}
