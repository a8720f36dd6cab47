package rpc

import (
	"crypto/tls"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/rpc/handshake"
)

// TestServerLimitsHandshakes checks that a handshake of the server waits for a slot, and
// frees it at the end.
func TestServerLimitsHandshakes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		creds, ok := newTLSCreds(&ca.Holder{}, func() Authorizer { return nil }, slog.New(slog.DiscardHandler)).(tlsCreds)
		if !ok {
			t.Fatal("newTLSCreds returned another type")
		}
		creds.limiter = handshake.NewLimiter(1)
		other := takeSlot(t, creds.limiter)
		near, far := net.Pipe()
		go func() {
			_ = tls.Client(far, &tls.Config{MinVersion: tls.VersionTLS13, ServerName: "skep", NextProtos: []string{"h2"}}).Handshake() // the handshake fails
			_ = far.Close()
		}()
		ended := make(chan error)
		go func() { _, _, err := creds.ServerHandshake(near); ended <- err }()
		synctest.Wait()
		select {
		case err := <-ended:
			t.Fatalf("the handshake did not wait for a slot: %v", err)
		default:
		}
		other.Finish()
		if err := <-ended; err == nil || !strings.Contains(err.Error(), "this node is in no cluster") {
			t.Errorf("the handshake returned %v, want an error about the missing certificate", err)
		}
		takeSlot(t, creds.limiter).Finish()
	})
}

// takeSlot returns a connection that holds a slot, and fails the test if none is free.
func takeSlot(t *testing.T, l *handshake.Limiter) *handshake.Conn {
	t.Helper()
	near, far := net.Pipe()
	go func() { _, _ = far.Write([]byte{1}) }() // the Read below receives it
	c := l.NewConn(near, time.Now())
	if _, err := c.Read(make([]byte, 1)); err != nil {
		t.Fatalf("no slot is free: %v", err)
	}
	return c
}
