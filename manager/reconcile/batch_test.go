package reconcile

import (
	"testing"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

func TestAFewLargeSlotPlansFillAPage(t *testing.T) {
	t.Parallel()
	var pages planPages
	for range 5 {
		pages.add(&logv1.SlotPlan{Create: &logv1.TaskCreate{Task: make([]byte, maxPageBytes/5*3)}})
	}
	if len(pages.pages) != 3 {
		t.Errorf("got %d pages, want 3", len(pages.pages))
	}
}
