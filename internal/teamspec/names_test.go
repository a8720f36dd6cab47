package teamspec

import (
	"slices"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func inNetworks(hostname string, networks ...string) *modelv1.TaskTemplate {
	t := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Hostname: hostname}}
	for _, name := range networks {
		t.Networks = append(t.Networks, &modelv1.NetworkMembership{Network: []byte(name)})
	}
	return t
}

func withheld(t *testing.T, template *modelv1.TaskTemplate) *modelv1.WithheldNames {
	t.Helper()
	return Withhold(shop(t), "shop_web", []*modelv1.TaskTemplate{template}, func(x []byte) string { return string(x) })
}

func TestAHostNameIsWithheldUnlessTheTeamOwnsEachOfItsValues(t *testing.T) {
	t.Parallel()
	for hostname, want := range map[string]bool{
		"": false, "shop-db": false, "{{.Service.Name}}-{{.Task.Slot}}": false,
		"DB": true, "shop-a.example.com": true, "shop{{.Task.Slot}}": true, "shop-{{.Service.Labels.a}}": true,
	} {
		shared, own := inNetworks(hostname, "shop_back", "front"), inNetworks(hostname, "shop_back")
		if got := WithholdsHostname(withheld(t, shared), shared); got != want || WithholdsHostname(withheld(t, own), own) {
			t.Errorf("%q: withheld %v, want %v, and only with a shared network", hostname, got, want)
		}
	}
}

func TestANetworkThatAnOperatorAddsGetsItsAliases(t *testing.T) {
	t.Parallel()
	running, next := inNetworks("", "front"), inNetworks("", "front", "metrics")
	for _, m := range slices.Concat(running.GetNetworks(), next.GetNetworks()) {
		m.Aliases = []string{"db"}
	}
	w := StillWithheld(withheld(t, running), running, next)
	if !WithholdsIn(w, next.GetNetworks()[0]) || WithholdsIn(w, next.GetNetworks()[1]) || !slices.Equal(Unresolved(w, next), []string{"db"}) {
		t.Errorf("got %v, want db withheld only in front", w)
	}
}

func TestANetworkThatAnOperatorAddsGetsNoHostNameOfTheFormerTeam(t *testing.T) {
	t.Parallel()
	running, next := inNetworks("pay.example.com", "shop_back"), inNetworks("pay.example.com", "shop_back", "front")
	w := StillWithheld(withheld(t, running), running, next)
	if !WithholdsIn(w, next.GetNetworks()[1]) || !slices.Equal(Unresolved(w, next), []string{"pay.example.com"}) {
		t.Errorf("got %v, want the host name withheld in front", w)
	}
}
