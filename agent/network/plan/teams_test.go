package plan

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
)

func TestARouterHasTheRulesForTeamsOnlyFromItsFirstTaskOfOne(t *testing.T) {
	s, _ := networktest.Example()
	b := Basis{State: networktest.Parse(t, s.StateOf(1))}
	if p := b.Plan(); strings.Contains(p.IPv4.Router.Rules, teamRules) || strings.Contains(p.IPv6.Router.Rules, teamIPv6Rules) {
		t.Error("a router without teams has additional rules")
	}
	b.HadTeams = true
	if !strings.Contains(b.Plan().IPv4.Router.Rules, teamRules) {
		t.Error("the rules change after the last task of a team")
	}
}
