package progress_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/convergence"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheProgressCallsCanariesByTheirName(t *testing.T) {
	t.Parallel()
	v := service(3, 1, 2, modelv1.UpdateState_UPDATE_STATE_UPDATING)
	v.Service.Canaries = 1
	got := reportOf(convergence.Goal{Update: true}, v).Missing()
	if want := "0 of 1 canaries run"; !strings.Contains(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
}
