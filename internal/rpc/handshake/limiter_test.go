package handshake

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"
)

// handshakeTime is the timeout of the handshakes in these tests.
const handshakeTime = 30 * time.Second

func TestHandshakeOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := NewLimiter(1)
		if !r.enter(false, 0) {
			t.Fatal("no slot although no handshake runs")
		}
		var order []string
		for _, who := range []string{"new one", "new two", "started one", "started two"} {
			go func() {
				if !r.enter(strings.HasPrefix(who, "started"), time.Minute) {
					t.Errorf("%s got no slot", who)
				}
				order = append(order, who)
			}()
			synctest.Wait() // the handshake is in the queue
		}
		if r.enter(false, time.Second) || r.enter(true, time.Second) {
			t.Error("two handshakes have a slot, want 1")
		}
		for range 4 {
			r.leave()
			synctest.Wait()
		}
		if want := []string{"started one", "started two", "new one", "new two"}; !slices.Equal(order, want) {
			t.Errorf("the order was %q, want %q", order, want)
		}
		r.leave()
		if r.free != 1 || r.fresh.Len()+r.started.Len() != 0 {
			t.Errorf("at the end %d slots are free and %d handshakes wait, want 1 and 0", r.free, r.fresh.Len()+r.started.Len())
		}
	})
}

func TestHandshakeSlots(t *testing.T) {
	t.Parallel()
	for cpus, want := range map[int]int{1: 1, 2: 1, 3: 2, 64: 63} {
		if got := NewLimiter(cpus).free; got != want {
			t.Errorf("%d CPUs: got %d slots, want %d", cpus, got, want)
		}
	}
}

// TestSilentPeerHoldsNoSlot checks that a handshake holds no slot while it
// waits to read or write.
func TestSilentPeerHoldsNoSlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := NewLimiter(1)
		near, far := net.Pipe()
		c := r.NewConn(near, time.Now().Add(handshakeTime))
		read := make(chan error)
		go func() { _, err := c.Read(make([]byte, 1)); read <- err }()
		synctest.Wait()
		if !r.enter(false, 0) {
			t.Error("a silent peer holds the slot")
		}
		if _, err := far.Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		select {
		case err := <-read:
			t.Errorf("read returned while another handshake has the slot: %v", err)
		default:
		}
		r.leave()
		if err := <-read; err != nil || !c.hasSlot {
			t.Errorf("read after the slot was free: error %v", err)
		}
		written := make(chan error)
		go func() { _, err := c.Write([]byte{1}); written <- err }()
		synctest.Wait()
		if !r.enter(false, 0) {
			t.Error("a peer that does not read holds the slot")
		}
		r.leave()
		_ = far.Close()
		if err := <-written; err == nil {
			t.Error("writing to a closed peer succeeded")
		}
	})
}

// TestHandshakePriorityIsLimited checks that a started handshake loses its
// priority after priorityReads reads.
func TestHandshakePriorityIsLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := NewLimiter(1)
		near, far := net.Pipe()
		c := r.NewConn(near, time.Now().Add(handshakeTime))
		c.started = true
		go func() {
			for range priorityReads + 1 {
				_, _ = far.Write([]byte{1})
			}
		}()
		for range priorityReads {
			if _, err := c.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
		}
		c.releaseSlot()
		r.enter(false, 0)
		var order []string
		go func() { r.enter(false, time.Minute); order = append(order, "another one") }()
		synctest.Wait()
		go func() { _, _ = c.Read(make([]byte, 1)); order = append(order, "its last byte") }()
		synctest.Wait()
		for range 2 {
			r.leave()
			synctest.Wait()
		}
		if want := []string{"another one", "its last byte"}; !slices.Equal(order, want) {
			t.Errorf("the order was %q, want %q", order, want)
		}
	})
}

// TestHandshakeQueueTimeout checks that the time in the queue counts towards the
// handshake's deadline.
func TestHandshakeQueueTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := NewLimiter(1)
		r.enter(false, 0)
		near, far := net.Pipe()
		go func() { _, _ = far.Write([]byte{1}) }() // the server reads it
		began := time.Now()
		c := r.NewConn(near, began.Add(handshakeTime))
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, errTimeout) || time.Since(began) != handshakeTime {
			t.Errorf("after %v: %v, want %v", time.Since(began), err, errTimeout)
		}
		c.Finish()
		if r.leave(); r.free != 1 {
			t.Errorf("%d slots are free, want 1", r.free)
		}
	})
}

// TestClosedPeerEndsHandshake checks that a handshake ends if the peer closed
// the connection while it was in the queue.
func TestClosedPeerEndsHandshake(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	far, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	near, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	r := NewLimiter(1)
	r.enter(false, 0)
	if peerClosed(near) {
		t.Error("an open connection is reported as closed")
	}
	if _, err := far.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
	c := r.NewConn(near, time.Now().Add(handshakeTime))
	read := make(chan error)
	go func() { _, err := c.Read(make([]byte, 1)); read <- err }()
	_ = far.Close()
	for end := time.Now().Add(handshakeTime); !peerClosed(near) && time.Now().Before(end); {
		runtime.Gosched()
	}
	r.leave()
	if err := <-read; !errors.Is(err, errPeerClosed) {
		t.Errorf("read returned %v, want %v", err, errPeerClosed)
	}
	c.Finish()
	if r.free != 1 {
		t.Errorf("%d slots are free, want 1", r.free)
	}
}

// newHandshakeConfigs returns TLS configurations for a server and its clients, with certificates
// on both sides as in a cluster.
func newHandshakeConfigs() (server, client *tls.Config, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: []string{"skep"}, NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, nil, err
	}
	own := []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}
	server = &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: own, ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			peer := state.PeerCertificates[0] // self-signed
			return peer.CheckSignature(peer.SignatureAlgorithm, peer.RawTBSCertificate, peer.Signature)
		},
	}
	client = &tls.Config{MinVersion: tls.VersionTLS13, Certificates: own, ServerName: "skep"}
	client.RootCAs, err = trusting(der)
	return server, client, err
}

func trusting(der []byte) (*x509.CertPool, error) {
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(leaf)
	return roots, nil
}

func handshakeConfigs(t testing.TB) (server, client *tls.Config) {
	t.Helper()
	server, client, err := newHandshakeConfigs()
	if err != nil {
		t.Fatal(err)
	}
	return server, client
}

// TestConcurrentHandshakes checks that concurrent handshakes succeed or fail as they
// would alone, and free their slots.
func TestConcurrentHandshakes(t *testing.T) {
	t.Parallel()
	server, client := handshakeConfigs(t)
	r := NewLimiter(1)
	var wg sync.WaitGroup
	for i := range 20 {
		near, far := net.Pipe() // a write blocks until the peer reads
		asks := client
		if i%4 == 3 {
			asks = client.Clone()
			asks.Certificates = nil
		}
		wg.Go(func() {
			c := r.NewConn(near, time.Now().Add(handshakeTime))
			conn := tls.Server(c, server)
			err := conn.Handshake()
			c.Finish()
			if (err == nil) != (i%4 != 3) {
				t.Errorf("handshake %d: got %v", i, err)
			}
			if err == nil {
				_, err = conn.Write([]byte("hello"))
			}
			if err == nil {
				_, err = io.ReadFull(conn, make([]byte, 5))
			}
			if (err == nil) != (i%4 != 3) {
				t.Errorf("connection %d: got %v", i, err)
			}
			_ = near.Close()
		})
		wg.Go(func() {
			conn := tls.Client(far, asks)
			_, _ = io.CopyN(conn, conn, 5) // the other side checks the result
			_, _ = io.Copy(io.Discard, far)
		})
	}
	wg.Wait()
	if r.free != 1 {
		t.Errorf("at the end %d slots are free, want 1", r.free)
	}
}

// clientsEnv is the environment variable that makes this test binary act as the clients.
// It holds the address, the certificate in hex, the number of clients and their timeout.
const clientsEnv = "SKEP_SHAKERS"

func TestMain(m *testing.M) {
	if spec := os.Getenv(clientsEnv); spec != "" { // the client process of BenchmarkConcurrentHandshakes
		through, err := runClients(spec)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		fmt.Println(through)
		return
	}
	os.Exit(m.Run())
}

// runClients starts many handshakes at once and returns how many succeed.
func runClients(spec string) (int64, error) {
	var address, encoded, within string
	var count int
	if _, err := fmt.Sscan(spec, &address, &encoded, &count, &within); err != nil {
		return 0, err
	}
	patience, err := time.ParseDuration(within)
	if err != nil {
		return 0, err
	}
	der, err := hex.DecodeString(encoded)
	if err != nil {
		return 0, err
	}
	_, client, err := newHandshakeConfigs()
	if err != nil {
		return 0, err
	}
	if client.RootCAs, err = trusting(der); err != nil {
		return 0, err
	}
	var through atomic.Int64
	var g errgroup.Group
	for range count {
		g.Go(func() error {
			raw, err := net.Dial("tcp", address)
			if err != nil {
				return err
			}
			defer raw.Close()
			_ = raw.SetDeadline(time.Now().Add(patience))
			if _, err := io.ReadFull(tls.Client(raw, client), make([]byte, 1)); err == nil {
				through.Add(1)
			}
			return nil
		})
	}
	err = g.Wait()
	return through.Load(), err
}

// BenchmarkConcurrentHandshakes measures how many handshakes from another process succeed at
// once, each with a timeout of 3 s. Run it under "taskset -c 0" to overload the server.
func BenchmarkConcurrentHandshakes(b *testing.B) {
	server, _ := handshakeConfigs(b)
	for _, count := range []int{1000, 5000} {
		for how, limiter := range map[string]*Limiter{"all at once": nil, "limited": NewLimiter(runtime.GOMAXPROCS(0))} {
			b.Run(fmt.Sprintf("%d %s", count, how), func(b *testing.B) {
				for b.Loop() {
					runHandshakes(b, server, count, limiter)
				}
			})
		}
	}
}

// runHandshakes runs one group of clients. Without a limiter, the server does not limit
// handshakes.
func runHandshakes(b *testing.B, server *tls.Config, count int, limiter *Limiter) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			raw, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer raw.Close()
				until := time.Now().Add(handshakeTime)
				_ = raw.SetDeadline(until)
				var conn *tls.Conn
				if limiter == nil {
					conn = tls.Server(raw, server)
					err = conn.Handshake()
				} else {
					t := limiter.NewConn(raw, until)
					conn = tls.Server(t, server)
					err = conn.Handshake()
					t.Finish()
				}
				if err == nil {
					_, _ = conn.Write([]byte{1})
				}
			})
		}
	})
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s %x %d 3s", clientsEnv, l.Addr(), server.Certificates[0].Certificate[0], count))
	out, err := cmd.CombinedOutput()
	if err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	_ = l.Close()
	wg.Wait()
	n, err := strconv.Atoi(strings.TrimSpace(string(out)))
	if err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	b.ReportMetric(float64(n), "through/op")
}
