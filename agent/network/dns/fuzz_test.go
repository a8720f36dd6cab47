package dns

import (
	"encoding/json"
	"net/netip"
	"testing"

	"github.com/miekg/dns"
)

// FuzzState reads a state file and asks for each of its names.
func FuzzState(f *testing.F) {
	seed, err := json.Marshal(file{format, testState()})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Add([]byte(`{"format":1,"containers":{"10.0.0.1":null},"networks":{"":{"names":[{"name":"a..b"},{"name":"\\"},{}]}}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := parseState(data)
		if err != nil {
			return
		}
		for _, m := range newNames(s) {
			for _, n := range m.membership {
				for name := range n.addresses {
					checkAnswer(t, m, name, dns.TypeA)
				}
				for a := range n.reverse {
					name, err := dns.ReverseAddr(a.String())
					if err != nil {
						t.Fatal(err)
					}
					checkAnswer(t, m, name, dns.TypePTR)
				}
			}
		}
	})
}

func checkAnswer(t *testing.T, m container, name string, kind uint16) {
	q := new(dns.Msg).SetQuestion(name, kind)
	records, exists := m.lookup(q.Question[0], 100)
	if !exists || reply(q, client{network: "udp"}, dns.RcodeSuccess, records) == nil {
		t.Errorf("%s %q: exists %t with records %v, and there is no answer", dns.TypeToString[kind], name, exists, records)
	}
}

// FuzzQuery answers a message of a container that has only an internal network, so that the
// server asks no name server.
func FuzzQuery(f *testing.F) {
	for name, kind := range map[string]uint16{"vault.": dns.TypeA, "example.com.": dns.TypeTXT, "2.3.0.10.in-addr.arpa.": dns.TypePTR} {
		for _, size := range []uint16{0, 1232} {
			q := new(dns.Msg).SetQuestion(name, kind)
			if size > 0 {
				q.SetEdns0(size, true)
			}
			data, err := q.Pack()
			if err != nil {
				f.Fatal(err)
			}
			f.Add(data)
		}
	}
	s, from := &server{}, netip.MustParseAddr(secretOnly)
	known := newNames(testState())
	s.names.Store(&known)
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, network := range []string{"udp", "tcp"} {
			answer := s.respond(t.Context(), client{from, network}, data)
			if answer == nil {
				continue
			}
			var r dns.Msg
			if err := r.Unpack(answer); err != nil || !r.Response || answer[0] != data[0] || answer[1] != data[1] {
				t.Errorf("%x over %s: answer %x, %v", data, network, answer, err)
			}
		}
	})
}

// FuzzServers reads a resolv.conf.
func FuzzServers(f *testing.F) {
	f.Add([]byte("nameserver 192.0.2.1\r\nnameserver fe80::1%eth0\noptions ndots:x timeout:-1 attempts:\n"))
	f.Add([]byte("\ufeffsearch\nnameserver\ndomain"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if n := len(parseServers(data)); n < 1 || n > maxServers {
			t.Errorf("%d name servers, want 1 to %d", n, maxServers)
		}
	})
}
