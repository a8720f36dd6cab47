package control

import (
	"slices"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheMaximumRestartDelayIsAtLeastTheDelay(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for limit, want := range map[time.Duration]string{
		time.Second:  "restart max delay 1s: want at least the restart delay 5s",
		-time.Second: "restart max delay -1s: want 0 to a year",
	} {
		req := web()
		req.Spec.Restart = &modelv1.RestartPolicy{Delay: int64(5 * time.Second), MaxDelay: int64(limit)}
		_, err := w.CreateService(w.Ctx(), req)
		w.WantRefusal(err, errdefs.IsInvalidArgument, want, "")
	}
}

func TestAnUpdateOfAScheduledJobNamesTheRunWithTheOldVersion(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(swarmtest.Backup(swarmtest.Nightly()))
	warning := `run 1 of job backup has not ended, and still uses the old version; "ctl service update --force backup" replaces it with a new run`
	for _, step := range []struct {
		arg   string
		force uint64
		want  []string
	}{{"before the first run", 0, nil}, {"starts a run", 1, nil}, {"during the run", 1, []string{warning}}, {"replaces the run", 2, nil}} {
		v := w.View("backup")
		tpl := proto.CloneOf(v.GetTemplate())
		tpl.Container.Args, tpl.Force = []string{step.arg}, step.force
		resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
			RequestId: swarmtest.NewRequestID(), Ref: "backup", Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(), Template: tpl,
		})
		if err != nil || !slices.Equal(resp.GetWarnings(), step.want) {
			t.Errorf("%s: got %q, %v; want %q", step.arg, resp.GetWarnings(), err, step.want)
		}
	}
}

func TestAnUpdateThatUndoesAnUnfinishedOneReturnsToItsRevision(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(web())
	for _, force := range []uint64{1, 0} {
		if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Force = force }); err != nil {
			t.Fatal(err)
		}
	}
	if svc := w.View("web").GetService(); svc.GetTarget() != 1 || svc.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_UPDATING {
		t.Errorf("service %v, want an update to revision 1", svc)
	}
}
