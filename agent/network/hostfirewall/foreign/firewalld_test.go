package foreign

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
)

func TestTheTablesOfFirewalldGetNoRules(t *testing.T) {
	networktest.NeedKernel(t)
	host := networktest.NewNamespace(t)
	run(t, host, `table inet firewalld { chain filter_FORWARD { type filter hook forward priority 10; reject; }; }
table inet firewalld_policy_drop { chain filter_forward { type filter hook forward priority 9; policy drop; }; }
table inet filter { chain forward { type filter hook forward priority 0; policy drop; }; }`, "nft", "-f", "-")
	must(t, host.Do(func() error { return testException.Add(t.Context()) }))
	for table, rules := range map[string]int{"firewalld": 0, "firewalld_policy_drop": 0, "filter": 2} {
		if got := run(t, host, "", "nft", "list", "table", "inet", table); strings.Count(got, "skep0") != rules {
			t.Errorf("got\n%swant %d rules for the link", got, rules)
		}
	}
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
