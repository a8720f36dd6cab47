package dns

import (
	"net/netip"
	"testing"

	"github.com/miekg/dns"

	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
)

func TestATeamResolvesNoNameOrAddressOfAnotherTeam(t *testing.T) {
	t.Parallel()
	shop, bank, client, server := id.ID{1}, id.ID{2}, addresses(webOnly)[0], addresses("10.0.1.2")
	for team, want := range map[id.ID]bool{shop: true, bank: false, {}: true} {
		s := State{Containers: map[netip.Addr][]id.ID{client: {web}}, Networks: map[id.ID]Network{web: {
			Names: []Name{{"shop_web", server}, {"proxy", addresses("10.0.1.3")}}, Hosts: []Name{{"shop-1", server}},
			Teams: map[string]id.ID{"shop_web": shop, "shop-1": shop}, IPv6: true,
		}}}
		if !team.IsZero() {
			s.Teams = map[netip.Addr]id.ID{client: team}
		}
		wantAddresses(t, s, webOnly, "proxy", "10.0.1.3")
		reverse, _ := dns.ReverseAddr(containerip.ToIPv6(server[0]).String())
		for _, name := range []string{"Shop_Web.", "shop-1.", "2.1.0.10.in-addr.arpa.", reverse} {
			if records, exists := newNames(s)[client].lookup(dns.Question{Name: name, Qtype: dns.TypeANY, Qclass: dns.ClassINET}, 10); exists != want {
				t.Errorf("team %s asks for %s: %v, exists: %t; want %t", team, name, records, exists, want)
			}
		}
	}
}

func TestTheContainersOfATeamShareOneLimitOfQueries(t *testing.T) {
	t.Parallel()
	shop, bank := id.ID{1}, id.ID{2}
	for second, want := range map[id.ID]string{shop: "SERVFAIL", bank: "NOERROR 192.0.2.1"} {
		state := testState()
		state.Teams = map[netip.Addr]id.ID{addresses(webOnly)[0]: shop, addresses(webAndDB)[0]: second}
		limit := newLimiter(2, 1)
		s := start(t, nameServers(t, Config{limit: limit, StateFile: writeState(t, state)}, answerWith("192.0.2.1")))
		limit.acquire(s.holderOf(addresses(webOnly)[0]))
		if got := text(s.ask(t, webAndDB, "udp", "example.com.", dns.TypeA)); got != want {
			t.Errorf("team %s asks while team %s is at its limit: %s, want %s", second, shop, got, want)
		}
	}
}
