package teams_test

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestATeamLearnsThatTheNodeOfItsTaskIsUnreachableButNotWhy(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", `allow: "port=8080"`))
		w.must(w.team("bank", ""))
		w.must(w.service(w.as("shop"), "shop_web", onWorkers, "spec {ports {published: 8080 target: 80}}"))
		w.run()
		node := slices.Collect(w.Snapshot().Tasks())[0].Node
		for n := byte(1); n <= 3; n++ {
			if swarmtest.Num(n) == node {
				w.Observe(n, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, DataPathFault: &modelv1.DataPathFault{Unreachable: true, Cause: "a VPN"}})
			}
		}
		const want = "is not reachable from other nodes"
		for _, ref := range []string{"shop_web", "shop_web.1"} {
			req := &controlv1.ExplainRequest{Ref: ref}
			resp, err := w.as("shop").Explain(w.Ctx(), req)
			if got := resp.String(); !strings.Contains(got, want) || strings.Contains(got, "VPN") {
				w.Errorf("%s: the team got %v, %v; want %q without the cause", ref, resp, err, want)
			}
			resp, err = w.Explain(w.Ctx(), req)
			if got := resp.String(); !strings.Contains(got, want) || !strings.Contains(got, "VPN") || !strings.Contains(got, "ctl network check") {
				w.Errorf("%s: an admin got %v, %v; want %q with the cause and the next command", ref, resp, err, want)
			}
		}
		for team, want := range map[string]*modelv1.DataPathFault{"shop": {Unreachable: true}, "bank": nil} {
			resp, err := w.as(team).ListNodes(w.Ctx(), &controlv1.ListNodesRequest{})
			w.must(resp, err)
			for _, v := range resp.GetNodes() {
				if got := v.GetNode().GetStatus().GetDataPathFault(); slices.Equal(v.GetNode().GetId(), node.Bytes()) && !proto.Equal(got, want) {
					w.Errorf("team %s sees the fault %v, want %v", team, got, want)
				}
			}
		}
	})
}

func TestATeamLearnsWhichNodeDoesNotReachItsPublishedTaskButNotWhy(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", `allow: "port=8080"`))
		w.must(w.service(w.as("shop"), "shop_web", onWorkers, "spec {ports {published: 8080 target: 80}}"))
		w.run()
		w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, DataPathFault: &modelv1.DataPathFault{Unreachable: true, Cause: "a VPN"}})
		const want = "cannot exchange packets with node dev01"
		resp, err := w.as("shop").Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "shop_web"})
		if got := resp.String(); !strings.Contains(got, want) || strings.Contains(got, "VPN") {
			w.Errorf("the team got %v, %v; want %q without the cause", resp, err, want)
		}
	})
}
