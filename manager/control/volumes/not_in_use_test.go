package volumes_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAPinnedVolumeIsNotShownAsInUseWhileItsServiceRunsOnAnotherCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const fault = "service db runs on the copy of node dev01, and not on the pinned one"
		w := newPinWorld(t)
		shown := func() string {
			resp, err := w.GetVolume(w.Ctx(), &controlv1.GetVolumeRequest{Ref: "data"})
			if err != nil {
				t.Fatal(err)
			}
			return resp.GetVolume().GetFault()
		}
		w.Create(plainService("data", 1))
		w.wantPlaces("dev01")
		w.pin("data")
		if got := shown(); !strings.Contains(got, fault) {
			t.Errorf("fault %q, want %q", got, fault)
		}
		w.Create(resticJob("data"))
		checked, err := w.CheckSwarm(w.Ctx(), &controlv1.CheckSwarmRequest{})
		if err != nil || !strings.Contains(fmt.Sprint(checked), fault+", which job") {
			t.Errorf("the check has %v, %v; want that the job saves a copy that is not in use", checked, err)
		}
		w.Create(pinnedService("other", "data"))
		w.Settle(nil)
		if got := shown(); got != "" {
			t.Errorf("fault %q, want none while another service uses the pin", got)
		}
	})
}
