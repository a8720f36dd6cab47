package check

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/firewalld"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/state"
)

func TestFirewalldIsAFaultOnlyIfItRefusesContainers(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		status firewalld.Status
		want   string
	}{
		"no firewalld":             {},
		"a zone of the operator":   {status: firewalld.Status{ChosenZone: "internal"}},
		"strict, but without port": {status: firewalld.Status{Rules: nftables.Firewalld{IsStrict: true}}},
		"no answer":                {firewalld.Status{Err: errors.New("no answer")}, "firewalld can keep containers from reaching other machines: no answer"},
	} {
		var texts []string
		for _, f := range firewalldFaults(&state.State{}, tt.status) {
			texts = append(texts, f.text)
		}
		if got := strings.Join(texts, "\n"); got != tt.want {
			t.Errorf("%s: %q; want %q", name, got, tt.want)
		}
	}
}

func TestTheRulesOfAChosenZoneAreNotChecked(t *testing.T) {
	t.Parallel()
	i := Inspection{state: &state.State{}, have: Observation{Firewalld: firewalld.Status{ChosenZone: "internal"}}, destination: destination{outside: true}}
	for _, got := range [][]string{i.uncheckedOfNode(), i.uncheckedOfConnection()} {
		if !slices.Contains(got, uncheckedZone) {
			t.Errorf("not checked: %q; want %q among them", got, uncheckedZone)
		}
	}
}
