package stack

import (
	"fmt"
	"testing"

	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/servicespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestADeploymentRemovesAMinimumThatTheFileLacks(t *testing.T) {
	t.Parallel()
	for _, had := range []uint64{0, 1} {
		s := wanted()
		s.Spec.MinAvailable = &had
		old := stored(t, s)
		s.Spec.MinAvailable, s.Spec.Labels["changed"] = nil, "yes"
		u, err := (&deployment{}).newUpdate(old, s)
		if err != nil {
			t.Fatal(err)
		}
		if sent := u.request.GetSpec().MinAvailable; (sent != nil) != (had > 0) || u.request.GetSpec().GetMinAvailable() != 0 {
			t.Errorf("stored minimum %d: sent %v", had, u.request.GetSpec())
		}
		if got := fmt.Sprint(u.differences); had > 0 && got != "[+ deploy.labels.changed: yes - x-skep.min-available: 1]" {
			t.Errorf("got the differences %s, want the label and the minimum", got)
		}
	}
}

func TestAMinimumOf0InAFileDiffersFromAFileWithoutTheKey(t *testing.T) {
	t.Parallel()
	for had, want := range map[bool]string{false: "[+ x-skep.min-available: 0]", true: "[- x-skep.min-available: 0]"} {
		s := wanted()
		s.Spec.MayStopLastTask = had
		old := stored(t, s)
		s.Spec.MayStopLastTask = !had
		u, err := (&deployment{}).newUpdate(old, s)
		if err != nil {
			t.Fatal(err)
		}
		sent := u.request.GetSpec()
		servicespec.Inherit(sent, old.GetService().GetSpec())
		if got := fmt.Sprint(u.differences); got != want || sent.GetMayStopLastTask() == had {
			t.Errorf("got the differences %s and the spec %v, want %s", got, sent, want)
		}
	}
}

func TestAnUnchangedDeploymentWaitsForARestartOnlyIfItIsBlocked(t *testing.T) {
	t.Parallel()
	for _, blocked := range []string{"", "the minimum"} {
		old := stored(t, wanted())
		old.Service.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING, Blocked: blocked}
		old.PreviousTemplate = stored(t, wanted()).GetTemplate()
		old.Template.Force++
		if u, err := (&deployment{source: source{Stack: &stackspec.Stack{}}}).newUpdate(old, wanted()); err != nil || u.goal.Update != (blocked != "") {
			t.Errorf("blocked by %q: got the goal %+v, %v", blocked, u.goal, err)
		}
	}
}
