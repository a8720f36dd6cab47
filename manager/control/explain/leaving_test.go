package explain_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestExplainListsTheTasksThatMustLeaveANodeAndTheirDeadline(t *testing.T) {
	t.Parallel()
	for deadline, want := range map[time.Duration]string{0: "are being stopped", time.Minute: "for 1m0s more", -1: "without a deadline"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
			w.ThreeWebs(nil)
			w.Settle(nil)
			_, err := w.UpdateNode(w.Ctx(), &controlv1.UpdateNodeRequest{
				RequestId: newRequestID(), Ref: "dev01", Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum(), Deadline: new(int64(deadline)),
			})
			if err != nil {
				t.Fatal(err)
			}
			resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "dev01"})
			found := resp.GetFindings()
			if err != nil || !slices.ContainsFunc(found, func(f *controlv1.Finding) bool {
				return f.GetCause() == "dev01: these tasks must leave it: web.1, web.2, web.3" && strings.Contains(f.GetEvidence()[0], want)
			}) {
				t.Errorf("deadline %v: %v, %v; want the tasks with %q", deadline, found, err, want)
			}
		})
	}
}
