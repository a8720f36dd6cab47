package dns

import (
	"net/netip"
	"testing"

	"github.com/miekg/dns"

	"github.com/skep-project/skep/internal/id"
)

func withNetworkNames(s State) State {
	for x, name := range map[id.ID]string{web: "Shop_Front", db: "back.example"} {
		n := s.Networks[x]
		n.Name = name
		s.Networks[x] = n
	}
	return s
}

func TestTheNameOfANetworkSelectsIt(t *testing.T) {
	t.Parallel()
	s := withNetworkNames(withHosts(map[id.ID][]Name{db: {{"node2", addresses("10.0.2.22")}}}))
	wantAddresses(t, s, webAndDB, "api.shop_front", "10.0.1.2")
	wantAddresses(t, s, webAndDB, "API.back.example", "10.0.2.2 10.0.2.3")
	wantAddresses(t, s, webAndDB, "tasks.api.shop_front", "10.0.1.11 10.0.1.12 10.0.1.13")
	wantAddresses(t, s, webAndDB, "node2.back.example", "10.0.2.22")
	wantAddresses(t, s, webOnly, "stopped.shop_front", "")

	n := s.Networks[web]
	n.Teams = map[string]id.ID{"stopped": {1}}
	s.Networks[web], s.Teams = n, map[netip.Addr]id.ID{addresses(webOnly)[0]: {2}}
	for _, name := range []string{"postgres.back.example.", "postgres.shop_front.", "shop_front.", "stopped.shop_front."} {
		if _, exists := newNames(s)[addresses(webOnly)[0]].lookup(dns.Question{Name: name, Qtype: dns.TypeA, Qclass: dns.ClassINET}, 100); exists {
			t.Errorf("%s exists", name)
		}
	}
}

func TestTheReverseNameOfATaskLeadsOnlyToThatTask(t *testing.T) {
	t.Parallel()
	s := withHosts(map[id.ID][]Name{web: {
		{"node1", addresses("10.0.1.11")}, {"same", addresses("10.0.1.12", "10.0.1.13")}, {"api", addresses("10.0.1.14")},
		{"id11", addresses("10.0.1.11")}, {"id12", addresses("10.0.1.12")}, {"id14", addresses("10.0.1.14")},
	}})
	for address, want := range map[string]string{"10.0.1.11": "node1.", "10.0.1.12": "id12.", "10.0.1.14": "id14.", "10.0.1.2": "api."} {
		name, _ := dns.ReverseAddr(address)
		records, _ := newNames(s)[addresses(webOnly)[0]].lookup(dns.Question{Name: name, Qtype: dns.TypePTR, Qclass: dns.ClassINET}, 100)
		if len(records) != 1 || records[0].(*dns.PTR).Ptr != want {
			t.Errorf("%s: got %v, want %s", address, records, want)
		}
	}
}
