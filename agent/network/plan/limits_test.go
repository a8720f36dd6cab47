package plan

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheRulesForLimitsComeWithTheFirstLimitedPortAndStay(t *testing.T) {
	t.Parallel()
	swarm, tasks := networktest.Example()
	var s *state.State
	limited := []*modelv1.PublishedPort{{Published: 80, Target: 80, From: []string{"::1"}}}
	for i, ports := range [][]*modelv1.PublishedPort{nil, limited, nil} {
		tasks[1].LimitedHostPorts = ports
		var err error
		s, err = state.Parse(swarm.StateOf(2), s, false)
		must(t, err)
		p := (&Basis{State: s, Underlay: testUnderlay}).Plan()
		for _, table := range []Ruleset{p.IPv4.Host, p.IPv4.Router, p.IPv6.Router} {
			if got := strings.Contains(table.Rules, "limited_ports"); got != (i > 0) {
				t.Errorf("state %d: a table has the rules: %t", i, got)
			}
		}
	}
}

func TestTasksThatShareAHostPortAdmitOnlyTheClientsOfAll(t *testing.T) {
	t.Parallel()
	swarm, tasks := networktest.Example()
	for _, task := range tasks {
		task.Node = 2
	}
	tasks[0].HostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80}}
	tasks[1].LimitedHostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80, From: []string{"10.0.0.0/8", "192.0.2.1", "198.51.100.1"}}}
	tasks[2].LimitedHostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80, From: []string{"10.1.0.0/16", "192.0.2.0/24"}}}
	var got []string
	for e := range (&Basis{State: networktest.Parse(t, swarm.StateOf(2)), Underlay: testUnderlay}).Plan().IPv4.Host.Elements {
		if e.Set == "tcp_clients" {
			got = append(got, e.Key)
		}
	}
	slices.Sort(got)
	if want := []string{"169.254.77.2 . 80 . 10.1.0.0/16", "169.254.77.2 . 80 . 192.0.2.1"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheOpenHostPortsOfOtherNodesChangeOnlyAStateWithTeams(t *testing.T) {
	t.Parallel()
	for _, hasTeam := range []bool{false, true} {
		swarm, _ := networktest.Example()
		if hasTeam {
			swarm.Teams = []*dispatchv1.NetworkTeam{{Id: id.New().Bytes()}}
		}
		stateWith := func(ports ...*modelv1.PublishedPort) *state.State {
			swarm.AllHosts = []*dispatchv1.NetworkHost{{Addresses: []string{"10.99.0.11"}, Ports: ports}}
			return networktest.Parse(t, swarm.StateOf(2))
		}
		if _, onlyServices := stateWith().Changes(stateWith(&modelv1.PublishedPort{Published: 80, Target: 80})); onlyServices == hasTeam {
			t.Errorf("with a team: %t; all rules must be compared: %t", hasTeam, !onlyServices)
		}
	}
}

// drawLimits returns a copy of a state in which some services and tasks have limited ports instead of open ones.
func drawLimits(t *rapid.T, in *dispatchv1.NetworkState) *dispatchv1.NetworkState {
	limit := func(open, limited *[]*modelv1.PublishedPort) {
		from := rapid.SampledFrom([][]string{nil, {"10.0.0.0/8"}, {"10.1.0.0/16", "::1"}, {"127.0.0.1"}}).Draw(t, "from")
		if from == nil {
			return
		}
		for _, p := range *open {
			p.From = from
		}
		*open, *limited = nil, *open
	}
	out := proto.CloneOf(in)
	for _, svc := range out.GetServices() {
		limit(&svc.Ports, &svc.LimitedPorts)
	}
	for _, x := range out.GetTasks() {
		limit(&x.HostPorts, &x.LimitedHostPorts)
		for _, at := range x.GetFloatingPorts() {
			limit(&at.Ports, &at.LimitedPorts)
		}
	}
	return out
}

func TestAChangeOfLimitsGivesTheSameObjectsAsAFreshPlan(t *testing.T) {
	t.Parallel()
	ids := make([]id.ID, 60)
	for i := range ids {
		ids[i] = id.New()
	}
	rapid.Check(t, func(t *rapid.T) {
		in := networktest.DrawState(t, ids)
		var bases []*Basis
		var s *state.State
		for _, m := range []*dispatchv1.NetworkState{in, networktest.DrawChange(t, in)} {
			var err error
			if s, err = state.Parse(drawLimits(t, m), s, false); err != nil {
				t.Fatal(err)
			}
			bases = append(bases, &Basis{State: s, Underlay: testUnderlay, IPv6: IPv6Host{HasClients: true}})
		}
		before, after, err := bases[0].Difference(bases[1], nil)
		if err != nil { // all objects are compared
			return
		}
		kernel, want := bases[0].Plan(), bases[1].Plan()
		kernel.IPv4.replace(t, before.IPv4, after.IPv4)
		kernel.IPv4.compare(t, want.IPv4)
		kernel.IPv6.replace(t, before.IPv6, after.IPv6)
		kernel.IPv6.compare(t, want.IPv6)
	})
}
