package rpc

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// testConns returns one connection of each kind with its limit of open calls.
func testConns() map[string]struct {
	*connInfo
	most int64
} {
	type entry = struct {
		*connInfo
		most int64
	}
	return map[string]entry{
		"no certificate": {&connInfo{}, anonymousStreams},
		"a worker":       {&connInfo{nodeCert: &ca.Identity{Node: id.New(), Role: modelv1.Role_ROLE_WORKER, KeySHA256: ca.Digest{1}}}, workerStreams},
		"a manager":      {&connInfo{nodeCert: &ca.Identity{Node: id.New(), Role: modelv1.Role_ROLE_MANAGER}}, maxStreams},
		"a user":         {&connInfo{userCert: &ca.UserIdentity{User: id.New(), Name: "alice", KeySHA256: ca.Digest{2}}}, userStreams},
		"local root":     {&connInfo{local: true}, maxStreams},
	}
}

func TestOpenCallLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, err := NewServer(Config{Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		for who, l := range testConns() {
			ctx, end := context.WithCancel(peer.NewContext(t.Context(), &peer.Peer{AuthInfo: l.connInfo}))
			for i := range l.most {
				if _, err := s.tap(ctx, &tap.Info{FullMethodName: "/x/Y"}); err != nil {
					t.Fatalf("%s: call %d: %v", who, i+1, err)
				}
			}
			if _, err := s.tap(ctx, &tap.Info{FullMethodName: dispatchv1.Streams_Connect_FullMethodName}); (err == nil) != (who == "a worker") {
				t.Errorf("%s: a stream that a manager has asked for, while the caller's own calls use their limit: %v", who, err)
			}
			_, err := s.tap(ctx, &tap.Info{FullMethodName: "/x/Y"})
			if err = fromStatus(err); !errdefs.IsResourceExhausted(err) || !strings.Contains(err.Error(), "calls open on this connection") || HintOf(err) == "" {
				t.Errorf("%s: call over the limit: got %v, want resource exhausted with a hint", who, err)
			}
			end()
			synctest.Wait()
			if n := l.open.Load() + l.answers.Load(); n != 0 {
				t.Errorf("%s: %d calls are counted as open after all have ended", who, n)
			}
		}
	})
}

// TestUnaryCallHasDeadline checks that a call ends if its message does not
// arrive within the timeout.
func TestUnaryCallHasDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, err := NewServer(Config{Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		s.Offer(&controlv1.Control_ServiceDesc)
		s.Offer(&dispatchv1.Dispatch_ServiceDesc)
		ctx, end := context.WithCancel(peer.NewContext(t.Context(), &peer.Peer{AuthInfo: &connInfo{local: true}}))
		defer end()
		once, err := s.tap(ctx, &tap.Info{FullMethodName: controlv1.Control_ListNodes_FullMethodName})
		if err != nil {
			t.Fatal(err)
		}
		stream, err := s.tap(ctx, &tap.Info{FullMethodName: dispatchv1.Dispatch_Session_FullMethodName})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(defaultTimeout)
		synctest.Wait()
		if !errors.Is(once.Err(), context.DeadlineExceeded) {
			t.Errorf("a unary call is still open after %v: %v", defaultTimeout, once.Err())
		}
		if stream.Err() != nil {
			t.Errorf("a stream has ended: %v", stream.Err())
		}
		own, stop := context.WithTimeout(ctx, time.Hour)
		defer stop()
		if got, err := s.tap(own, &tap.Info{FullMethodName: cav1.Authority_Renew_FullMethodName}); err != nil || got != own {
			t.Errorf("a call with its own deadline got another one: %v", err)
		}
	})
}

// TestConnectionLimitPerCertificate checks the connection limit of each certificate,
// and that closing a connection twice frees one place.
func TestConnectionLimitPerCertificate(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	g := &handshakeGuard{log: slog.New(slog.NewTextHandler(&log, nil))}
	for who, l := range testConns() {
		most := map[string]int{"a worker": workerConns, "a user": userConns, "no certificate": maxAnonymous}[who]
		if l.local {
			continue // local users have no limit
		}
		var in []net.Conn
		for range maxAnonymous + 10 {
			near, far := net.Pipe()
			defer far.Close()
			c, err := g.admit(near, l.connInfo)
			if err != nil {
				_ = g.reject(near, "10.0.0.9:1", err)
				continue
			}
			in = append(in, c)
		}
		if most != 0 && len(in) != most || most == 0 && len(in) != maxAnonymous+10 {
			t.Errorf("%s: %d connections, want %d (0: no limit)", who, len(in), most)
		}
		if most == 0 {
			continue
		}
		_, _ = in[0].Close(), in[0].Close() // gRPC may close it twice
		for i := range 2 {
			near, far := net.Pipe()
			defer far.Close()
			if _, err := g.admit(near, l.connInfo); (err == nil) != (i == 0) {
				t.Errorf("%s: connection %d after one was closed: %v", who, i+1, err)
			}
		}
	}
	if !strings.Contains(log.String(), `msg="connection rejected" addr=10.0.0.9:1`) {
		t.Errorf("log is %q, want the rejected connection", log.String())
	}
}

// TestAnonymousConnectionLimits checks the byte and time limits of a connection
// without a certificate.
func TestAnonymousConnectionLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := &handshakeGuard{log: slog.New(slog.DiscardHandler)}
		near, far := net.Pipe()
		c, err := g.admitAnonymous(near)
		if err != nil {
			t.Fatal(err)
		}
		go func() { // ends when the other end does
			for {
				if _, err := far.Write(make([]byte, 1000)); err != nil {
					return
				}
			}
		}()
		n, err := io.Copy(io.Discard, c)
		if !errors.Is(err, errTooManyBytes) || n > anonymousBytes || n < anonymousBytes-32<<10 {
			t.Errorf("read %d bytes, then %v", n, err)
		}
		if _, ok := g.anonymous.enter(struct{}{}, 1); !ok {
			t.Error("the connection is still counted after it was closed")
		}
		late, other := net.Pipe()
		defer other.Close()
		if c, err = g.admitAnonymous(late); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		if _, err := c.Read(make([]byte, 1)); err == nil || time.Since(began) != anonymousLifetime {
			t.Errorf("the connection lasted %v, error %v", time.Since(began), err)
		}
	})
}

func TestHandshakeLimitPerAddress(t *testing.T) {
	t.Parallel()
	var c connCounter[string]
	for range maxHandshakes {
		if _, ok := c.enter(BucketOf("fd00::1"), maxHandshakes); !ok {
			t.Fatal("refused below the limit")
		}
	}
	if _, ok := c.enter(BucketOf("fd00::2"), maxHandshakes); ok {
		t.Error("another address of the same /64 has its own limit")
	}
	leave, ok := c.enter(BucketOf("fd00:0:0:1::1"), maxHandshakes)
	if !ok {
		t.Fatal("an address of another network was refused")
	}
	leave()
	leave()
	if len(c.counts) != 1 {
		t.Errorf("%d networks are counted, want 1", len(c.counts))
	}
}
