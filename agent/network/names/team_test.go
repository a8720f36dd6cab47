package names

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/id"
)

func TestTheNamesOfATeamDependOnTheNetwork(t *testing.T) {
	for _, tt := range []struct {
		own, connects bool
		want          string // the hidden names, and the host names
	}{
		{want: "[ID shop-api shop_web tasks.shop-api tasks.shop_web] [{ID [10.0.1.11]}]"},
		{connects: true, want: "[] [{ID [10.0.1.11]}]"},
		{own: true, want: "[] [{ledger [10.0.1.11]} {ID [10.0.1.11]}]"},
	} {
		s := networktest.NewSwarm("10.99.0.11")
		n := s.Network("front", "10.0.1.0/24")
		n.OfTeam, n.ConnectsTeams = tt.own, tt.connects
		s.Service("proxy", n, "10.0.1.3")
		svc := s.Service("shop_web", n, "10.0.1.2", "Shop-api")
		task := s.Task(1, svc, n, "10.0.1.11")
		task.Task, task.TeamHostname = id.ID{15: 1}.Bytes(), "ledger"
		team := id.ID(s.Team(svc).GetId())
		l, _ := List{}.Update(networktest.Parse(t, s.StateOf(1)), nil)
		names := l.DNS.Networks[id.ID(n.GetId())]
		if got := fmt.Sprint(slices.Sorted(maps.Keys(names.Teams)), names.Hosts); got != strings.ReplaceAll(tt.want, "ID", networktest.TaskID(task).Short()) || l.DNS.Teams[netip.MustParseAddr("10.0.1.11")] != team {
			t.Errorf("%+v: got %s, and the teams %v of containers", tt, got, l.DNS.Teams)
		}
	}
}

func TestTheHostAsksNoNameServerThatATeamHasChosen(t *testing.T) {
	s, tasks := networktest.Example()
	tasks[0].Nameservers = []string{"fd99::11", "10.99.0.200"}
	s.Team(s.Services[0])
	l, _ := List{}.Update(networktest.Parse(t, s.StateOf(1)), id.ID.String)
	if got := fmt.Sprint(l.DNS.Nameservers[netip.MustParseAddr("10.0.1.11")].Addresses); got != "[10.99.0.200]" {
		t.Errorf("name servers %s, want only the one that is asked from the container's namespace", got)
	}
}
