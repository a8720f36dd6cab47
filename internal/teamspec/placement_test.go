package teamspec

import (
	"slices"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestARefusalNamesAConstraintThatContradictsTheTeam(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		team, own string
		want      bool
	}{
		{"node.role==worker", "node.role == manager", true},
		{"node.role==worker", "node.role!=Worker", true},
		{"node.role!=manager", "node.role!=worker", true},
		{"node.role==worker", "node.role!=manager", false},
		{"node.role==worker", "node.role==worker", false},
		{"node.labels.zone==a", "node.labels.zone==b", true},
		{"node.labels.zone!=a", "node.labels.zone!=b", false},
		{"node.labels.zone==a", "node.labels.rack==b", false},
		{"node.platform.arch==amd64", "node.platform.arch==x86_64", false},
		{"node.ip==10.0.0.0/8", "node.ip==10.0.0.1", false},
	} {
		c := NewCheck(&modelv1.TeamSpec{Name: "shop", Constraints: []string{tt.team}}, "shop_web", nil)
		c.Settings(&modelv1.Placement{Constraints: []string{tt.own}})
		if c.Failed() || len(c.Parts()) > 0 {
			t.Errorf("%s is refused for a team with %s, but version 0.2 accepts it", tt.own, tt.team)
		}
		c.Settings(&modelv1.PublishedPort{Published: 80})
		isConstraint := func(p Part) bool { return slices.Equal(p.Keys, []string{"deploy", "placement", "constraints"}) }
		if got := slices.ContainsFunc(c.Parts(), isConstraint); got != tt.want {
			t.Errorf("team with %s: the refusal names %s: %v, want %v", tt.team, tt.own, got, tt.want)
		}
	}
}
