package teams_test

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheMinimumOfATeamOnlyWarnsTheAdminWhoDrains(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.team("shop", ""))
		w.must(w.service(w.as("shop"), "shop_db", `spec {replicated {replicas: 2} min_available: 1} template {placement {max_replicas_per_node: 1}}`))
		w.run()
		var resp *controlv1.UpdateNodeResponse
		for _, node := range []string{"dev02", "dev03"} {
			var err error
			resp, err = w.API.UpdateNode(w.Ctx(), &controlv1.UpdateNodeRequest{RequestId: swarmtest.NewRequestID(), Ref: node, Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum()})
			w.must(resp, err)
		}
		const want = "service shop_db would have 0 of 2 tasks available, and has --min-available 1"
		if w.run(); !slices.Contains(resp.GetWarnings(), want) || resp.GetDeadlineIsSoft() || len(w.nodesOf("shop_db")) != 0 {
			t.Errorf("got %v and tasks on the nodes %v, want the warning %q and no task", resp, w.nodesOf("shop_db"), want)
		}
	})
}
