package volumes_test

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/control/volumes"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestExplainLeadsFromAForgottenPinToTheFormerData(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		wantAdvice := func(advice string) {
			w.Helper()
			if got := w.FormatAnswer("db"); strings.Contains(got, "was unpinned, and could be empty") != (advice != "") || !strings.Contains(got, advice) {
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
		wantAdvice("then: ctl volume use NODE/data")
		w.WantRefusal(w.createPin("dev03"), errdefs.IsAlreadyExists, "pinned to node dev01", "ctl volume use dev03/data")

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

func TestAnOrdinaryVolumeAwaitsAPinOnlyForAJob(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(plainService("data", 1))
		w.unpin()
		alone := w.FormatAnswer("db")
		w.Create(resticJob("saver"))
		if got := w.FormatAnswer("db"); strings.Contains(alone, "unpinned") || !strings.Contains(got, "ctl volume restore --to NODE data") {
			w.Errorf("explain: %s; with the job: %s", alone, got)
		}
	})
}

// save lets the next run of a daily job complete.
func (w *restoreWorld) save() {
	w.Settle(nil)
	w.Pass(24 * time.Hour)
	w.Settle(swarmtest.Ends(taskstate.Complete, ""))
	w.Pass(time.Minute)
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

// wantAnswer checks that the explanation of the service db contains a text.
func (w *restoreWorld) wantAnswer(want string) {
	w.Helper()
	w.Settle(nil)
	if got := w.FormatAnswer("db"); !strings.Contains(got, want) {
		w.Errorf("explain: %s; want %q", got, want)
	}
}

// createWithWAL creates a service that mounts the volume wal like its first one.
func (w *restoreWorld) createWithWAL(req *controlv1.CreateServiceRequest) {
	c := req.GetTemplate().GetContainer()
	wal := proto.CloneOf(c.GetMounts()[0])
	wal.Source, wal.Target = "wal", "/data/wal"
	c.Mounts = append(c.Mounts, wal)
	w.Create(req)
}

func TestExplainKeepsTheVolumesOfAServiceTogether(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.add(92, "wal", 3)
		w.createWithWAL(resticJob("saver"))
		if got := volumes.RestoreCommand(w.Snapshot(), "data"); !strings.HasSuffix(got, "NODE data") {
			w.Errorf("got %q, want no other volume before its first backup", got)
		}
		w.save()
		w.createWithWAL(plainService("data", 1))
		w.Settle(nil)
		w.loseHost()
		w.wantAnswer("ctl volume restore --to NODE data wal")
		w.mustReplace(hostOff)
		w.wantAnswer("do the same with the others")
		if got := volumes.RestoreCommand(w.Snapshot(), "wal"); !strings.HasSuffix(got, "NODE wal") {
			w.Errorf("got %q, want it to spare the restored volume", got)
		}
	})
}

func TestAServiceWithoutReplicasAwaitsThePinsOfAllSlots(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.add(92, "data-2", 3)
		w.Create(pinnedService("db", "data-{{.Task.Slot}}"))
		if _, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: newRequestID(), Ref: "data-2"}); err != nil {
			w.Fatal(err)
		}
		if got := w.FormatAnswer("db"); strings.Contains(got, "unpinned") {
			w.Errorf("explain with one replica: %s", got)
		}
		w.scale(0)
		w.wantAnswer("volume data-2 was unpinned")
	})
}

func TestTheCheckAdvisesOneBackupForTheVolumesOfATask(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.add(92, "wal", 3)
		w.createWithWAL(plainService("data", 1))
		resp, err := w.CheckSwarm(w.Ctx(), &controlv1.CheckSwarmRequest{Advisory: []string{"volume-backups"}})
		if err != nil || strings.Count(resp.String(), "--key-file FILE data wal") != 2 {
			w.Errorf("got %v, %v; want the same command for both volumes", resp, err)
		}
	})
}

func TestAnUndoOnANodeWithoutACopyWarns(t *testing.T) {
	t.Parallel()
	for node, want := range map[string]bool{"dev01": true, "dev03": false} {
		inRestoreWorld(t, func(w *restoreWorld) {
			w.nodes[1] = []*modelv1.NodeVolume{{Name: "data", Id: num(92).Bytes(), Unused: true}} // as the node creates it
			w.unpin()
			resp, err := w.CreateVolume(w.Ctx(), &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: "data", Node: node, Options: map[string]string{"pin": "true"}})
			if got := strings.Join(resp.GetWarnings(), "\n"); err != nil || strings.Contains(got, "is now empty") != want {
				w.Errorf("%s: warnings %q, %v", node, got, err)
			}
		})
	}
}

func TestTheAdviceForAnotherCopyIsOneCommand(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.WantRefusal(w.createPin("dev01"), errdefs.IsAlreadyExists, "pinned to node dev03", "ctl volume use dev01/data")
		w.Create(pinnedService("db", "data"))
		w.scale(0)
		w.unpin()
		w.nodes[3], w.nodes[2] = nil, []*modelv1.NodeVolume{{Name: "data", Id: num(92).Bytes()}}
		w.report(3)
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(93).Bytes(), Name: "data", Node: num(1).Bytes()}}})
		w.wantAnswer("then: ctl volume use NODE/data")
		w.mustUse("dev02/data", "data")
		if got := w.FormatAnswer("db"); strings.Contains(got, "unpinned") {
			w.Errorf("explain after the choice: %s", got)
		}
	})
}
