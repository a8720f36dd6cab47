package plan

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
)

func TestAddressesWithTheSameRulesShareAStandInWithCopiesOfThem(t *testing.T) {
	t.Parallel()
	rules := []SourceRule{
		{100, netip.MustParsePrefix("192.0.2.11/32"), "first"},
		{100, netip.MustParsePrefix("192.0.2.0/24"), "second"},
		{100, netip.MustParsePrefix("192.0.0.0/16"), "second"},
		{200, netip.MustParsePrefix("2001:db8::/64"), "third"},
		{300, netip.MustParsePrefix("198.51.100.0/24"), "for another machine"},
	}
	want := map[string][]string{
		"192.0.2.11": {"first", "second"}, "192.0.2.12": {"second"}, "192.0.2.13": {"second"}, "2001:db8::1": {"third"}, "10.0.0.1": nil,
	}
	var addresses []netip.Addr
	for text := range want {
		addresses = append(addresses, netip.MustParseAddr(text))
	}
	standIns, copies := ChooseStandIns(rules, addresses)
	for _, a := range addresses {
		var got []string
		for _, c := range copies {
			if c.Source.Contains(standIns.SourceOf(a)) && c.IsCopy() && c.Source.Addr().Is4() == a.Is4() {
				got = append(got, c.Rest)
			}
		}
		if !slices.Equal(got, want[a.String()]) {
			t.Errorf("copies for %s: got %q, want %q", a, got, want[a.String()])
		}
	}
	if len(copies) != 4 {
		t.Errorf("got the copies %v, want four", copies)
	}
}

func TestAddressesBeyondTheLastStandInGetNone(t *testing.T) {
	t.Parallel()
	var rules []SourceRule
	var addresses []netip.Addr
	for n := range byte(70) {
		a := netip.AddrFrom4([4]byte{192, 0, 2, n})
		rules, addresses = append(rules, SourceRule{uint32(n), singleIP(a), "lookup"}), append(addresses, a)
	}
	standIns, copies := ChooseStandIns(rules, addresses)
	distinct := map[netip.Addr]bool{}
	for _, standIn := range standIns {
		distinct[standIn] = true
	}
	if len(standIns) != 64 || len(distinct) != 64 || len(copies) != 64 {
		t.Errorf("%d addresses have %d stand-ins with %d copies, want 64 of each", len(standIns), len(distinct), len(copies))
	}
}

func TestOnlyAHostWithAStandInHasTheRulesThatChangePackets(t *testing.T) {
	t.Parallel()
	s, _ := networktest.Example()
	b := Basis{State: networktest.Parse(t, s.StateOf(2)), Underlay: testUnderlay}
	if strings.Contains(b.Plan().IPv4.Host.Rules, standInRules) {
		t.Error("a host without routing rules has them")
	}
	b.Underlay.StandIns = StandIns{testUnderlay.Address: StandInRange.Addr()}
	if !strings.Contains(b.Plan().IPv4.Host.Rules, standInRules) {
		t.Error("a host with a stand-in lacks them")
	}
}
