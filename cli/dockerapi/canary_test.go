package dockerapi

import (
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnUpdateLooksPausedWhileItsCanariesWait(t *testing.T) {
	t.Parallel()
	svc := &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "web"}, Current: 1, Target: 2, Canaries: 1,
		Update: &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING}}
	if got := dockerUpdateStatus(svc); got.State != "updating" {
		t.Errorf("got %+v during the monitoring, want updating", got)
	}
	svc.Update.WaitsSince = 1
	if got := dockerUpdateStatus(svc); got.State != "paused" || !strings.Contains(got.Message, "ctl service promote web") {
		t.Errorf("got %+v, want paused with the command", got)
	}
}
