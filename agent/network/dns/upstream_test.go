package dns

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/miekg/dns"
)

func TestOtherNamesAreAskedUpstream(t *testing.T) {
	t.Parallel()
	var asked atomic.Value
	s := start(t, nameServers(t, Config{}, func(w dns.ResponseWriter, q *dns.Msg) {
		asked.Store(q.Question[0].String())
		answerWith("192.0.2.1")(w, q)
	}))
	for _, name := range []string{"example.com.", "printer.", "tasks.unknown."} { // Docker asks for single labels too
		for _, network := range []string{"udp", "tcp"} {
			r := s.ask(t, webOnly, network, name, dns.TypeA)
			if got := text(r); got != "NOERROR 192.0.2.1" || r.Answer[0].Header().Ttl != 300 {
				t.Errorf("%s over %s: %s with TTL %d, want the answer of the name server", name, network, got, r.Answer[0].Header().Ttl)
			}
			if want := (&dns.Question{Name: name, Qtype: dns.TypeA, Qclass: dns.ClassINET}).String(); asked.Load() != want {
				t.Errorf("the name server was asked for %q, want %q", asked.Load(), want)
			}
		}
	}
}

func TestNextNameServerAnswersForAFailedOne(t *testing.T) {
	t.Parallel()
	good := answerWith("192.0.2.1")
	missing := func(w dns.ResponseWriter, q *dns.Msg) {
		_ = w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeNameError))
	}
	for name, tt := range map[string]struct {
		servers []dns.HandlerFunc
		want    string
	}{
		"nobody listens":         {[]dns.HandlerFunc{nil, good}, "NOERROR 192.0.2.1"},
		"no answer":              {[]dns.HandlerFunc{silent, silent, good}, "NOERROR 192.0.2.1"},
		"failure":                {[]dns.HandlerFunc{fail, refuse, good}, "NOERROR 192.0.2.1"},
		"the name is missing":    {[]dns.HandlerFunc{missing, good}, "NXDOMAIN"},
		"all fail":               {[]dns.HandlerFunc{fail, fail}, "SERVFAIL"},
		"one refuses, one hangs": {[]dns.HandlerFunc{refuse, silent}, "REFUSED"},
		"none answers":           {[]dns.HandlerFunc{silent, silent}, "SERVFAIL"},
		"the fourth is ignored":  {[]dns.HandlerFunc{fail, fail, fail, good}, "SERVFAIL"},
	} {
		for _, network := range []string{"udp", "tcp"} {
			t.Run(name+" "+network, func(t *testing.T) {
				t.Parallel()
				c := Config{patience: 10 * time.Millisecond}
				if tt.want == "NXDOMAIN" { // the next server must not be asked, also if this machine is busy
					c.patience = time.Minute
				}
				s := start(t, nameServers(t, c, tt.servers...))
				if got := text(s.ask(t, webOnly, network, "example.com", dns.TypeA)); got != tt.want {
					t.Errorf("got %s, want %s; log:\n%s", got, tt.want, s.log)
				}
			})
		}
	}
}

// TestASilentNameServerDelaysOnlyTheFirstQuery has so much patience that the first query fails, as it does for a client with
// a short timeout.
func TestASilentNameServerDelaysOnlyTheFirstQuery(t *testing.T) {
	t.Parallel()
	s := start(t, nameServers(t, Config{patience: answerTimeout + minPatience}, silent, answerWith("192.0.2.1")))
	s.ask(t, webOnly, "udp", "example.com", dns.TypeA)
	if got := text(s.ask(t, webOnly, "udp", "example.com", dns.TypeA)); got != "NOERROR 192.0.2.1" {
		t.Errorf("got %s, want the answer of the second server", got)
	}
}

func TestThePatienceWithANameServerCountsFromItsFirstUnansweredQuery(t *testing.T) {
	t.Parallel()
	var s silences
	first, began := nameserver{address: netip.MustParseAddr("192.0.2.1")}, time.Unix(1000, 0)
	expect := func(server nameserver, after, want time.Duration) {
		t.Helper()
		if got := s.ask(server, began.Add(after), nextServerAfter); got != want {
			t.Errorf("%v after %v: the next server is asked after %v, want %v", server, after, got, want)
		}
	}
	expect(first, 0, nextServerAfter)
	expect(first, time.Second, nextServerAfter-time.Second)
	expect(first, time.Hour, minPatience)
	expect(nameserver{first.address, "a container"}, time.Hour, nextServerAfter)
	s.end(first)
	expect(first, time.Hour, nextServerAfter)
	for i := range 2 * maxSilences {
		expect(nameserver{first.address, fmt.Sprint(i)}, 0, nextServerAfter)
	}
	if len(s.since) > maxSilences {
		t.Errorf("%d servers are remembered, want at most %d", len(s.since), maxSilences)
	}
}

func TestSlowNameServerCanStillAnswer(t *testing.T) {
	t.Parallel()
	secondAsked := make(chan struct{})
	s := start(t, nameServers(t, Config{patience: time.Millisecond},
		func(w dns.ResponseWriter, q *dns.Msg) { <-secondAsked; answerWith("192.0.2.1")(w, q) },
		func(dns.ResponseWriter, *dns.Msg) { close(secondAsked) }))
	if got := text(s.ask(t, webOnly, "udp", "example.com", dns.TypeA)); got != "NOERROR 192.0.2.1" {
		t.Errorf("got %s, want the late answer of the first server", got)
	}
}

func TestTruncatedAnswerIsCompleteOverTCP(t *testing.T) {
	t.Parallel()
	const records = 300
	s := start(t, nameServers(t, Config{}, func(w dns.ResponseWriter, q *dns.Msg) {
		r := new(dns.Msg).SetReply(q)
		for i := range records {
			r.Answer = append(r.Answer, &dns.TXT{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: []string{fmt.Sprint(i)}})
		}
		if w.LocalAddr().Network() == "udp" {
			r.Truncate(int(q.IsEdns0().UDPSize()))
		}
		_ = w.WriteMsg(r)
	}))
	q := new(dns.Msg).SetQuestion("example.com.", dns.TypeTXT).SetEdns0(dns.MaxMsgSize-1, false)
	if r := s.exchange(t, webOnly, "udp", q); !r.Truncated || len(r.Answer) == 0 {
		t.Errorf("over UDP: %d records, truncated %t; want some records, truncated", len(r.Answer), r.Truncated)
	}
	if r := s.exchange(t, webOnly, "tcp", q); r.Truncated || len(r.Answer) != records {
		t.Errorf("over TCP: %d records, truncated %t; want %d", len(r.Answer), r.Truncated, records)
	}
}

// TestContainerAsksItsOwnNameServers has a name server on the host and one in the namespace of the
// containers.
func TestContainerAsksItsOwnNameServers(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	c := nameServers(t, Config{}, answerWith("192.0.2.1"))
	if err := inNamespace(namespace, func() error {
		serveNames(t, netip.MustParseAddrPort(fmt.Sprint("127.0.0.2:", c.upstreamPort)), answerWith("192.0.2.2"))
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	state := testState()
	state.Nameservers = map[netip.Addr]Nameservers{
		netip.MustParseAddr(webOnly):    {addresses("127.0.0.3", "127.0.0.2"), namespace}, // nobody listens at the first one
		netip.MustParseAddr(secretOnly): {addresses("127.0.0.2"), namespace},
	}
	c.StateFile = writeState(t, state)
	s := start(t, c)
	for _, network := range []string{"udp", "tcp"} {
		for _, tt := range []struct{ from, name, want string }{
			{webOnly, "api", "NOERROR 10.0.1.2"},
			{webOnly, "example.com", "NOERROR 192.0.2.2"},
			{secretOnly, "vault", "NOERROR 10.0.3.2"},
			{secretOnly, "example.com", "NOERROR 192.0.2.2"}, // the container reaches the server itself
			{webAndDB, "example.com", "NOERROR 192.0.2.1"},
		} {
			if got := text(s.ask(t, tt.from, network, tt.name, dns.TypeA)); got != tt.want {
				t.Errorf("%s asks for %s over %s: %s, want %s; log:\n%s", tt.from, tt.name, network, got, tt.want, s.log)
			}
		}
	}
}

func TestOnlyIPv6NameServersAreAskedFromTheHost(t *testing.T) {
	t.Parallel()
	own := Nameservers{addresses("192.0.2.1", "2001:db8::1", "::1", "192.0.2.2"), "ns"}
	a := own.Addresses
	for internal, want := range map[bool][]nameserver{
		false: {{a[0], "ns"}, {a[1], ""}, {a[2], "ns"}},
		true:  {{a[0], "ns"}, {a[2], "ns"}, {a[3], "ns"}},
	} {
		if got := ownNameservers(own, internal); !slices.Equal(got, want) {
			t.Errorf("only internal networks %t: %v, want %v", internal, got, want)
		}
	}
}

func TestInternalNetworkSendsNoQueryToTheOutside(t *testing.T) {
	t.Parallel()
	s := start(t, nameServers(t, Config{}, func(w dns.ResponseWriter, q *dns.Msg) {
		t.Errorf("the name server was asked for %s", q.Question[0].String())
		refuse(w, q)
	}))
	for _, kind := range []uint16{dns.TypeA, dns.TypeTXT} {
		if got := text(s.ask(t, secretOnly, "udp", "secret-data.example.com", kind)); got != "NXDOMAIN" {
			t.Errorf("got %s, want NXDOMAIN", got)
		}
	}
}

func TestPrivilegesOfTheHostAreNotForContainers(t *testing.T) {
	t.Parallel()
	s := start(t, nameServers(t, Config{}, func(w dns.ResponseWriter, q *dns.Msg) {
		t.Errorf("the name server received %s", q)
		refuse(w, q)
	}))
	if got := text(s.ask(t, webOnly, "tcp", "example.com", dns.TypeAXFR)); got != "REFUSED" {
		t.Errorf("zone transfer: %s, want REFUSED", got)
	}
	for _, opcode := range []int{dns.OpcodeNotify, dns.OpcodeUpdate} {
		q := new(dns.Msg).SetQuestion("example.com.", dns.TypeSOA)
		q.Opcode = opcode
		if got := text(s.exchange(t, webOnly, "udp", q)); got != "NOTIMP" {
			t.Errorf("%s: %s, want NOTIMP", dns.OpcodeToString[opcode], got)
		}
	}
}

func TestNameServersFollowTheHostsFile(t *testing.T) {
	t.Parallel()
	c := nameServers(t, Config{}, answerWith("192.0.2.1"), answerWith("192.0.2.2"))
	s := start(t, c)
	lines, err := os.ReadFile(c.resolvConf)
	if err != nil {
		t.Fatal(err)
	}
	first, second, _ := strings.Cut(string(lines), "\n")
	for _, tt := range []struct{ conf, want string }{
		{first, "NOERROR 192.0.2.1"},
		{second, "NOERROR 192.0.2.2"},
		{first + "\noptions edns0\n", "NOERROR 192.0.2.1"},
	} {
		next := c.resolvConf + ".new" // as programs that manage the file replace it
		if err := os.WriteFile(next, []byte(tt.conf), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(next, c.resolvConf); err != nil {
			t.Fatal(err)
		}
		if got := text(s.ask(t, webOnly, "udp", "example.com", dns.TypeA)); got != tt.want {
			t.Errorf("with %q: %s, want %s", tt.conf, got, tt.want)
		}
	}
}

func TestNameServersAreFoundInAnyTextFormat(t *testing.T) {
	t.Parallel()
	utf16LE := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune("nameserver 192.0.2.1\r\n")) {
		utf16LE = binary.LittleEndian.AppendUint16(utf16LE, unit)
	}
	for name, tt := range map[string]struct{ text, want string }{
		"usual":                {"# by hand\nsearch example.com\nnameserver 192.0.2.1\nnameserver 192.0.2.2\noptions ndots:2 timeout:1\n", "192.0.2.1 192.0.2.2"},
		"Windows":              {"\ufeffnameserver 192.0.2.1\r\nnameserver 192.0.2.2\r\n", "192.0.2.1 192.0.2.2"},
		"UTF-16":               {string(utf16LE), "192.0.2.1"},
		"old Mac":              {"nameserver 192.0.2.1\rnameserver 192.0.2.2\r", "192.0.2.1 192.0.2.2"},
		"no final newline":     {"nameserver 192.0.2.1", "192.0.2.1"},
		"spaces and comments":  {"  nameserver\t192.0.2.1   # office\n;nameserver 192.0.2.2\n#nameserver 192.0.2.3\n", "192.0.2.1"},
		"code page":            {"# B\xfcro\nnameserver 192.0.2.1\n", "192.0.2.1"},
		"IPv6 with interface":  {"nameserver fe80::1%eth0\nnameserver 2001:db8::1\n", "fe80::1%eth0 2001:db8::1"},
		"not an address":       {"nameserver dns.example.com\nnameserver\nnameserver 192.0.2.1\n", "192.0.2.1"},
		"duplicates":           {"nameserver 192.0.2.1\nnameserver 192.0.2.1\nnameserver 192.0.2.2\n", "192.0.2.1 192.0.2.2"},
		"more than glibc uses": {"nameserver 192.0.2.1\nnameserver 192.0.2.2\nnameserver 192.0.2.3\nnameserver 192.0.2.4\n", "192.0.2.1 192.0.2.2 192.0.2.3"},
		"only options":         {"options edns0\n", "127.0.0.1"},
		"empty":                {"", "127.0.0.1"},
	} {
		if got := fmt.Sprint(addressesOf(parseServers([]byte(tt.text)))); got != "["+tt.want+"]" {
			t.Errorf("%s: %s, want %s", name, got, tt.want)
		}
	}
}

func TestOneContainerCannotBlockOthers(t *testing.T) {
	t.Parallel()
	const each = 3
	var arrived sync.WaitGroup
	arrived.Add(each)
	proceed := make(chan struct{})
	s := start(t, nameServers(t, Config{limit: newLimiter(2*each, each)}, func(w dns.ResponseWriter, q *dns.Msg) {
		if strings.HasPrefix(q.Question[0].Name, "slow") {
			arrived.Done()
			<-proceed
		}
		answerWith("192.0.2.1")(w, q)
	}))
	results := make([]string, each)
	var running sync.WaitGroup
	for i := range results {
		running.Go(func() {
			r, err := exchangeFrom(webOnly, s.udp.LocalAddr(), new(dns.Msg).SetQuestion("slow.example.com.", dns.TypeA))
			if err != nil {
				t.Error(err)
				return
			}
			results[i] = text(r)
		})
	}
	arrived.Wait()
	for _, tt := range []struct{ from, name, want string }{
		{webOnly, "example.com.", "SERVFAIL"},
		{webOnly, "api.", "NOERROR 10.0.1.2"},
		{webAndDB, "example.com.", "NOERROR 192.0.2.1"},
	} {
		if got := text(s.ask(t, tt.from, "udp", tt.name, dns.TypeA)); got != tt.want {
			t.Errorf("%s asks for %s: %s, want %s", tt.from, tt.name, got, tt.want)
		}
	}
	close(proceed)
	running.Wait()
	if i := slices.IndexFunc(results, func(r string) bool { return r != "NOERROR 192.0.2.1" }); i >= 0 {
		t.Errorf("a slow query got %s", results[i])
	}
	if got := text(s.ask(t, webOnly, "udp", "example.com", dns.TypeA)); got != "NOERROR 192.0.2.1" {
		t.Errorf("after the slow queries: %s, want an answer", got)
	}
	if want := "too many concurrent DNS queries"; !strings.Contains(s.log.String(), want) {
		t.Errorf("the log does not contain %q:\n%s", want, s.log)
	}
}
