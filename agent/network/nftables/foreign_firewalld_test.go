package nftables

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
)

func TestTheTablesOfFirewalldOnlyLoseTheRulesOfVersion03(t *testing.T) {
	networktest.NeedKernel(t)
	host := networktest.NewNamespace(t)
	const own = `iifname "skep0" accept comment "skep"; oifname "skep0" accept comment "skep"; `
	run(t, host, `table inet firewalld { chain filter_FORWARD { type filter hook forward priority 10; `+own+`reject; }; }
table inet firewalld_policy_drop { chain filter_forward { type filter hook forward priority 9; policy drop; }; }
table inet filter { chain forward { type filter hook forward priority 0; policy drop; }; }`, "nft", "-f", "-")
	expect := func(when string, want map[string]int) {
		t.Helper()
		for table, rules := range want {
			if got := run(t, host, "", "nft", "list", "table", "inet", table); strings.Count(got, "skep0") != rules {
				t.Errorf("%s: got\n%swant %d rules for the link", when, got, rules)
			}
		}
	}
	must(t, host.Do(func() error { return testException.Add(t.Context()) }))
	expect("after Add", map[string]int{"firewalld": 2, "firewalld_policy_drop": 0, "filter": 2})
	must(t, host.Do(testException.RemoveFromFirewalld))
	must(t, host.Do(func() error { return testException.Add(t.Context()) }))
	expect("after the removal", map[string]int{"firewalld": 0, "firewalld_policy_drop": 0, "filter": 2})
}

func TestFirewalldIsRecognizedByItsChains(t *testing.T) {
	networktest.NeedKernel(t)
	host := networktest.NewNamespace(t)
	const table = "table inet firewalld { chain filter_FORWARD { }; "
	for rules, want := range map[string]Firewalld{
		"table inet filter { chain filter_FORWARD { }; }": {},
		"table ip filter { chain FORWARD_direct { }; }":   {HasIptablesChains: true},
		table + "}": {HasTable: true},
		table + "chain other { accept; }; chain filter_FORWARD_dnat { reject; }; }": {HasTable: true, IsStrict: true},
	} {
		run(t, host, "flush ruleset\n"+rules, "nft", "-f", "-")
		var got Firewalld
		must(t, host.Do(func() (err error) {
			got, err = ReadFirewalld(t.Context())
			return err
		}))
		if got != want {
			t.Errorf("%s: %+v; want %+v", rules, got, want)
		}
	}
}
