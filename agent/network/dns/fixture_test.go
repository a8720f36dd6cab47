package dns

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"go.uber.org/goleak"

	"github.com/skep-project/skep/internal/id"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The networks of most tests.
var web, db, secret = id.ID{1}, id.ID{2}, id.ID{3}

// Addresses from which the clients of the tests ask.
const (
	webOnly      = "127.0.1.1"
	webAndDB     = "127.0.1.2"
	secretOnly   = "127.0.1.3"
	notContainer = "127.0.1.4"
)

func addresses(text ...string) (out []netip.Addr) {
	for _, t := range text {
		out = append(out, netip.MustParseAddr(t))
	}
	return out
}

// testState has a service "api" in two networks, and a service in an internal network.
func testState() State {
	return State{
		Containers: map[netip.Addr][]id.ID{
			netip.MustParseAddr(webOnly):    {web},
			netip.MustParseAddr(webAndDB):   {db, web},
			netip.MustParseAddr(secretOnly): {secret},
		},
		Networks: map[id.ID]Network{
			web: {Names: []Name{
				{"API", addresses("10.0.1.2")},
				{"shop.example", addresses("10.0.1.2")},
				{"tasks.api", addresses("10.0.1.11", "10.0.1.12", "10.0.1.13")},
				{"stopped", nil},
			}},
			db: {Names: []Name{
				{"api", addresses("10.0.2.2", "10.0.2.3")},
				{"postgres", addresses("10.0.2.4")},
				{"shared", addresses("10.0.2.4")},
				{"shared", addresses("10.0.2.5", "10.0.2.4")},
			}},
			secret: {Internal: true, IPv6: true, Names: []Name{{"vault", addresses("10.0.3.2")}}},
		},
	}
}

// writeState writes a state file and returns its path.
func writeState(t testing.TB, s State) string {
	t.Helper()
	dir, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if err := s.Write(dir, "dns"); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir.Name(), "dns")
}

// logBuffer is a log that a test can read while the server writes it.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// testServer is a running server.
type testServer struct {
	*server
	reload chan os.Signal
	log    *logBuffer
	stop   func() // returns when the server has ended
}

// start starts a server on a free port. Without name servers of the test, it asks none.
func start(t testing.TB, c Config) *testServer {
	t.Helper()
	s := &testServer{reload: make(chan os.Signal), log: &logBuffer{}}
	c.Log = slog.New(slog.NewTextHandler(s.log, nil))
	if !c.listen.IsValid() {
		c.listen = netip.AddrPortFrom(newAddress(), 0)
	}
	if c.StateFile == "" {
		c.StateFile = writeState(t, testState())
	}
	if c.resolvConf == "" {
		c = nameServers(t, c, refuse)
	}
	var err error
	if s.server, err = open(t.Context(), c.withDefaults()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := s.run(ctx, s.reload); err != nil {
			t.Error(err)
		}
	})
	s.stop = func() { cancel(); running.Wait() }
	t.Cleanup(s.stop)
	return s
}

// ask sends a question from an address and returns the answer.
func (s *testServer) ask(t testing.TB, from, network, name string, kind uint16) *dns.Msg {
	t.Helper()
	q := new(dns.Msg).SetQuestion(dns.Fqdn(name), kind)
	return s.exchange(t, from, network, q)
}

func (s *testServer) exchange(t testing.TB, from, network string, q *dns.Msg) *dns.Msg {
	t.Helper()
	at := s.udp.LocalAddr()
	if network == "tcp" {
		at = s.tcp.Addr()
	}
	r, err := exchangeFrom(from, at, q)
	if err != nil {
		t.Fatalf("%s over %s: %v; log:\n%s", q.Question[0].String(), network, err, s.log)
	}
	return r
}

// exchangeFrom sends a query from a new socket. It waits so long that it fails only if there
// is no answer.
func exchangeFrom(from string, at net.Addr, q *dns.Msg) (*dns.Msg, error) {
	dialer := &net.Dialer{LocalAddr: &net.UDPAddr{IP: net.ParseIP(from)}}
	if at.Network() == "tcp" {
		dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(from)}
	}
	r, _, err := (&dns.Client{Net: at.Network(), Dialer: dialer, Timeout: time.Minute}).Exchange(q, at.String())
	return r, err
}

// text returns the code of an answer and its records without their headers.
func text(r *dns.Msg) string {
	out := []string{dns.RcodeToString[r.Rcode]}
	for _, rr := range r.Answer {
		out = append(out, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	return strings.Join(out, " ")
}

// The name servers of the tests.

func refuse(w dns.ResponseWriter, q *dns.Msg) {
	_ = w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeRefused))
}

func fail(w dns.ResponseWriter, q *dns.Msg) {
	_ = w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeServerFailure))
}

func silent(dns.ResponseWriter, *dns.Msg) {}

// answerWith returns a name server that answers each question with an address.
func answerWith(address string) dns.HandlerFunc {
	return func(w dns.ResponseWriter, q *dns.Msg) {
		r := new(dns.Msg).SetReply(q)
		r.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 300}, A: net.ParseIP(address)}}
		_ = w.WriteMsg(r)
	}
}

// lastAddress counts the loopback addresses of the tests. Each server has its own, so that no
// two tests use the same address and port.
var lastAddress atomic.Uint32

func newAddress() netip.Addr {
	n := lastAddress.Add(1)
	return netip.AddrFrom4([4]byte{127, 1, byte(n >> 8), byte(n)})
}

// nameServers starts name servers with one port, and returns c with that port and a
// resolv.conf that lists them. No server listens for a nil handler.
func nameServers(t testing.TB, c Config, handlers ...dns.HandlerFunc) Config {
	t.Helper()
	var conf strings.Builder
	for _, h := range handlers {
		address := newAddress()
		conf.WriteString("nameserver " + address.String() + "\n")
		if h != nil {
			c.upstreamPort = serveNames(t, netip.AddrPortFrom(address, c.upstreamPort), h)
		}
	}
	c.resolvConf = filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(c.resolvConf, []byte(conf.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	return c
}

// serveNames starts a name server for UDP and TCP and returns its port.
func serveNames(t testing.TB, at netip.AddrPort, h dns.Handler) uint16 {
	t.Helper()
	udp, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(at))
	if err != nil {
		t.Fatal(err)
	}
	port := uint16(udp.LocalAddr().(*net.UDPAddr).Port)
	tcp, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(netip.AddrPortFrom(at.Addr(), port)))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []*dns.Server{{PacketConn: udp, Handler: h}, {Listener: tcp, Handler: h}} {
		started, ended := make(chan struct{}), make(chan error, 1)
		s.NotifyStartedFunc = func() { close(started) }
		go func() { ended <- s.ActivateAndServe() }()
		<-started
		t.Cleanup(func() {
			if err := errors.Join(s.Shutdown(), <-ended); err != nil {
				t.Errorf("name server: %v", err)
			}
		})
	}
	return port
}
