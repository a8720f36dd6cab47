package dns

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/testenv"
)

// freePort returns an address with a port that is free for UDP and TCP.
func freePort(t *testing.T) netip.AddrPort {
	t.Helper()
	l, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(netip.AddrPortFrom(newAddress(), 0)))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).AddrPort()
}

func TestNextServerTakesOverWithoutLosingQueries(t *testing.T) {
	t.Parallel()
	at := freePort(t)
	startWith := func(address string) *testServer {
		s := testState()
		s.Networks[web] = Network{Names: []Name{{"api", addresses(address)}}}
		return start(t, Config{listen: at, StateFile: writeState(t, s)})
	}
	current := startWith("10.0.0.1")
	var ended atomic.Bool
	var asking sync.WaitGroup
	counts := make([]int, 8)
	for i := range counts {
		to := []net.Addr{net.UDPAddrFromAddrPort(at), net.TCPAddrFromAddrPort(at)}[i%2]
		asking.Go(func() {
			for !ended.Load() {
				r, err := exchangeFrom(webOnly, to, new(dns.Msg).SetQuestion("api.", dns.TypeA))
				if err != nil || len(r.Answer) != 1 {
					t.Errorf("query %d over %s: %v, %v", counts[i], to.Network(), r, err)
					return
				}
				counts[i]++
			}
		})
	}
	for i := range 3 {
		address := fmt.Sprintf("10.0.0.%d", i+2)
		next := startWith(address)
		for range 50 { // each from another port, which would else choose the server
			for _, network := range []string{"udp", "tcp"} {
				if got := text(next.ask(t, webOnly, network, "api", dns.TypeA)); got != "NOERROR "+address {
					t.Errorf("%s answer of server %d: %s, want %s", network, i+2, got, address)
				}
			}
		}
		current.stop()
		current = next
	}
	ended.Store(true)
	asking.Wait()
	for _, n := range counts {
		if n == 0 {
			t.Errorf("queries of the clients: %d, want some of each", counts)
		}
	}
}

// newNamespace returns the path of a new network namespace with a loopback interface. It
// skips the test without root.
func newNamespace(t *testing.T) string {
	t.Helper()
	testenv.Need(t, testenv.Root)
	runtime.LockOSThread()
	own, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	created, err := os.Open("/proc/thread-self/ns/net")
	if err := errors.Join(err, enableLoopback(), unix.Setns(int(own.Fd()), unix.CLONE_NEWNET)); err != nil {
		t.Fatal(err) // the thread stays locked and ends with this goroutine
	}
	runtime.UnlockOSThread()
	t.Cleanup(func() { created.Close() })
	return fmt.Sprintf("/proc/self/fd/%d", created.Fd())
}

func enableLoopback() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	lo.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo)
}

func TestContainersAskInTheNamespaceAndTheHostIsAskedOutside(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	c := nameServers(t, Config{Namespace: namespace}, answerWith("192.0.2.1"))
	c.listen = c.withDefaults().listen
	s := start(t, c)
	for _, network := range []string{"udp", "tcp"} {
		for name, want := range map[string]string{"api.": "NOERROR 10.0.1.2", "example.com.": "NOERROR 192.0.2.1"} {
			var conn net.Conn
			err := inNamespace(namespace, func() (err error) {
				from := net.Addr(&net.UDPAddr{IP: net.ParseIP(webOnly)})
				if network == "tcp" {
					from = &net.TCPAddr{IP: net.ParseIP(webOnly)}
				}
				conn, err = (&net.Dialer{LocalAddr: from}).DialContext(t.Context(), network, "127.0.0.11:53")
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			r, _, err := new(dns.Client).ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), &dns.Conn{Conn: conn})
			if err != nil {
				t.Fatalf("%s over %s: %v; log:\n%s", name, network, err, s.log)
			}
			if got := text(r); got != want {
				t.Errorf("%s over %s: %s, want %s", name, network, got, want)
			}
		}
	}
}

func TestServerEndsWhenItsNamespaceWasCreatedAgain(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "router")
	if err := os.Symlink(newNamespace(t), path); err != nil {
		t.Fatal(err)
	}
	reload, ready, ended := make(chan os.Signal), make(chan struct{}), make(chan error, 1)
	go func() {
		c := Config{Namespace: path, StateFile: writeState(t, testState()), Log: slog.New(slog.DiscardHandler)}
		ended <- Run(t.Context(), c, reload, func() { close(ready) })
	}()
	select {
	case <-ready:
	case err := <-ended:
		t.Fatal(err)
	}
	for range 2 { // the second is received when the first has been handled
		select {
		case reload <- syscall.SIGHUP:
		case err := <-ended:
			t.Fatalf("the server ended although nothing had changed: %v", err)
		}
	}
	if err := errors.Join(os.Remove(path), os.Symlink(newNamespace(t), path)); err != nil {
		t.Fatal(err)
	}
	var err error
	select {
	case reload <- syscall.SIGHUP:
		err = <-ended
	case err = <-ended: // it handled the second signal only now
	}
	if err == nil || !strings.Contains(err.Error(), path+" was created again") {
		t.Errorf("the server ended with %v, want an error that names the namespace", err)
	}
}

func TestServerNamesANamespaceThatIsNone(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "router")
	for _, path := range []string{missing, writeState(t, testState())} {
		err := Run(t.Context(), Config{Namespace: path, StateFile: writeState(t, testState())}, nil, func() { t.Error("the server is ready") })
		if err == nil || !strings.Contains(err.Error(), "start DNS server: enter network namespace "+path+": ") {
			t.Errorf("got %v, want an error that names %s", err, path)
		}
	}
}
