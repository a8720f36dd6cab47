package firewalld

import "testing"

func TestTheIngressPriorityOrdersTheZones(t *testing.T) {
	t.Parallel()
	all := []string{"0.0.0.0/0"}
	for want, zones := range map[string]map[string]Zone{
		"a":    {"a": {Sources: all}, "b": {Sources: all}, "dmz": {Interfaces: []string{"skep0"}}},
		"b":    {"a": {Sources: all}, "b": {Sources: all, IngressPriority: -1}},
		"dmz":  {"a": {Sources: all}, "dmz": {Interfaces: []string{"skep0"}, IngressPriority: -1}},
		"":     {"a": {Sources: all, IngressPriority: 1}},
		"work": {"dmz": {Interfaces: []string{"skep0"}}, "work": {Interfaces: []string{"skep+"}, IngressPriority: -1}},
	} {
		if got := (&Config{Zones: zones}).ChosenZone(RouterLink("/run/skep")); got != want {
			t.Errorf("%+v: got the zone %q; want %q", zones, got, want)
		}
	}
}
