package plan

import (
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
)

func TestARouterHasTheRulesForTeamsOnlyFromItsFirstTaskOfOne(t *testing.T) {
	s, _ := networktest.Example()
	b := Basis{State: networktest.Parse(t, s.StateOf(1))}
	if p := b.Plan(); p.IPv4.Router.Rules != routerRules || p.IPv6.Router.Rules != routerIPv6Rules {
		t.Error("a router without teams has additional rules")
	}
	b.HadTeams = true
	if b.Plan().IPv4.Router.Rules != routerRules+teamRules {
		t.Error("the rules change after the last task of a team")
	}
}
