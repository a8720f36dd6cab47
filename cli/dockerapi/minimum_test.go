package dockerapi

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnUpdateKeepsTheMinimumAndItsStatusNamesABlock(t *testing.T) {
	t.Parallel()
	v := serviceWithProbe()
	v.Service.Spec.MinAvailable = new(uint64(2))
	sent := storedSpec(v, v.GetTemplate(), false)
	sent.TaskTemplate.ContainerSpec.Image = "web:2"
	if got := updateWith(t, v, sent).GetSpec().GetMinAvailable(); got != 2 {
		t.Errorf("the update has the minimum %d, want 2", got)
	}
	v.Service.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING, Message: "update in progress", Blocked: "the minimum"}
	if got, want := dockerUpdateStatus(v.GetService()).Message, "update in progress; the minimum"; got != want {
		t.Errorf("got the message %q, want %q", got, want)
	}
}
