package volumes_test

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestExplainLeadsFromAForgottenPinToTheFormerData(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		const finding = "volume data was unpinned, and could be empty; its former data is on dev02, dev03"
		wantAdvice := func(advice string) {
			w.Helper()
			if got := w.FormatAnswer("db"); strings.Contains(got, "unpinned") != (advice != "") || advice != "" && !strings.Contains(got, finding) || !strings.Contains(got, advice) {
				w.Errorf("explain: %s; want the advice %q", got, advice)
			}
		}
		w.mustReplace()
		w.Create(pinnedService("db", "data"))
		w.wantPlaces("dev02*")
		wantAdvice("")
		w.scale(0)
		w.unpin()
		wantAdvice("then: ctl volume create --opt pin=true --node NODE data")
		w.scale(1)
		w.wantPlaces("dev01*")
		wantAdvice("then: ctl volume unpin data; ctl volume create --opt pin=true --node NODE data")
		w.WantRefusal(w.createPin("dev03"), errdefs.IsAlreadyExists, "pinned to node dev01", "ctl volume unpin data")

		w.scale(0)
		w.unpin()
		if err := w.createPin("dev03"); err != nil {
			w.Fatal(err)
		}
		w.scale(1)
		w.wantPlaces("dev03*")
		wantAdvice("")
	})
}

func TestARefusedRemovalNamesTheFormerData(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.mustReplace()
		w.Create(pinnedService("db", "data"))
		_, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: "data"})
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "in use", "NODE/data names the former data on dev03;")
	})
}

func TestTheBackupOfRejectedDataIsOverdue(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		writer := plainService("data", 0)
		writer.Spec.Name = "sql"
		w.Create(writer)
		w.Create(resticJob("db"))
		save := func() {
			w.Settle(nil)
			w.Pass(24 * time.Hour)
			w.Settle(swarmtest.Ends(taskstate.Complete, ""))
			w.Pass(time.Minute)
		}
		save()
		w.mustReplace()
		w.wantBackup(true, "")
		save()
		w.unpin()
		if err := w.createPin("dev03"); err != nil {
			w.Fatal(err)
		}
		w.wantBackup(true, "overdue-volume-backups")
		save()
		w.wantBackup(true, "")
	})
}

func TestScalingUpNamesEachCopyThatItLeaves(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.mustReplace()
		w.Create(pinnedService("db", "data"))
		w.scale(0)
		w.unpin()
		v := proto.CloneOf(w.View("db"))
		v.Service.Spec.GetReplicated().Replicas = 1
		resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
			RequestId: newRequestID(), Ref: "db", Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(), Template: v.GetTemplate(),
		})
		const want = "gets an empty volume, not the data on dev02, dev03"
		if got := strings.Join(resp.GetWarnings(), "\n"); err != nil || !strings.Contains(got, want) {
			w.Errorf("warnings %q, %v; want %q", got, err, want)
		}
	})
}
