package check

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/state"
)

func TestFirewalldIsAFaultOnlyIfItRefusesContainers(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		status firewalld.Status
		want   string
	}{
		"no firewalld":           {},
		"a zone of the operator": {status: firewalld.Status{ChosenZone: "internal"}},
		"strict": {firewalld.Status{IsStrict: true},
			"firewalld rejects connections to published ports, because /etc/firewalld/firewalld.conf has StrictForwardPorts=yes; set it to no, and reload firewalld"},
		"no answer": {firewalld.Status{Err: errors.New("no answer")}, "firewalld can keep containers from reaching other machines: no answer"},
	} {
		i := Inspection{have: Observation{HasRouter: true}}
		i.AskFirewalld(func() firewalld.Status { return tt.status })
		if got := strings.Join(sentences(i.faults), "\n"); got != tt.want {
			t.Errorf("%s: %q; want %q", name, got, tt.want)
		}
	}
}

func TestAChosenZoneAndASlowFirewalldAreNotChecked(t *testing.T) {
	t.Parallel()
	for want, status := range map[string]firewalld.Status{uncheckedZone: {ChosenZone: "internal"}, uncheckedSlow: {IsSlow: true}} {
		i := Inspection{state: &state.State{}, firewalld: status, destination: destination{outside: true}}
		for _, got := range [][]string{i.uncheckedOfNode(), i.uncheckedOfConnection()} {
			if !slices.Contains(got, want) {
				t.Errorf("not checked: %q; want %q among them", got, want)
			}
		}
	}
}

func TestPreroutingRulesAreNotCheckedOnANodeWithPorts(t *testing.T) {
	t.Parallel()
	report := foreign.Report{Prerouting: []foreign.Chain{{Family: "inet", Table: "own", Name: "early"}}}
	if got := uncheckedRules(report, true); len(got) != 1 || !strings.Contains(got[0], "chain early of table inet own") {
		t.Errorf("with ports: %q; want the chain", got)
	}
	if got := slices.Concat(uncheckedRules(report, false), uncheckedRules(foreign.Report{}, true)); len(got) > 0 {
		t.Errorf("without ports, or without such a chain: %q; want nothing", got)
	}
}

func TestOnlyAFailedProbeAtLoopbackRecommendsRulesForTheRouter(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]bool{"127.0.0.1": true, "::1": true, "192.0.2.11": false} {
		text := describeFailedProbe(netip.MustParseAddr(address), netip.MustParseAddr("169.254.77.2"), errors.New("no answer"))
		if got := strings.Contains(text, "-I OUTPUT"); got != want {
			t.Errorf("%q has a command: %v; want %v", text, got, want)
		}
	}
}
