package teams_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAListHasTheUseOfEachTeamUnlessItsCallerNeedsNone(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for i, name := range []string{"shop", "bank"} {
		w.must(w.team(name, `allow: "network=front"`))
		w.must(w.service(w.Server, name+"_web", `networks {ref: "front"} spec {ports {target: 80}}`))
		w.must(w.secret(w.Server, name+"-key", 1+i))
	}
	w.Network("SHOP_back")
	w.must(w.service(w.Server, "shopping"))
	for _, s := range []controlv1.ControlServer{w.Server, w.as("shop")} {
		list, err := s.ListTeams(w.Ctx(), &controlv1.ListTeamsRequest{})
		w.must(list, err)
		for _, got := range list.GetTeams() {
			want, err := s.GetTeam(w.Ctx(), &controlv1.GetTeamRequest{Ref: got.GetTeam().GetSpec().GetName()})
			if err != nil || !proto.Equal(got, want.GetTeam()) {
				t.Errorf("got %v, want %v (%v)", got, want.GetTeam(), err)
			}
		}
		if list, err = s.ListTeams(w.Ctx(), &controlv1.ListTeamsRequest{WithoutUse: true}); err != nil || list.GetTeams()[0].GetUse() != nil {
			t.Errorf("got %v (%v), want teams without their use", list, err)
		}
	}
}
