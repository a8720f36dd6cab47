package identity_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
)

// maxAnonymousConns is the limit of concurrent connections without a certificate to a
// manager (docs/concepts/threat-model.md).
const maxAnonymousConns = 512

// TestAnonymousConnectionsDoNotBlockNodes uses up all connections for callers without a
// certificate. The manager refuses further ones, but still accepts nodes. Time is virtual,
// because on a busy machine the first connection would expire before the last one opens.
func TestAnonymousConnectionsDoNotBlockNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc, l := newTestCluster(t), bufconn.Listen(16<<10)
		inMemory := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) })
		m := tc.serveOn(t, l, tc.node(t, asManager))
		open, err := session(t, tc.dial(t, m, tc.node(t, asWorker), inMemory))
		if err != nil {
			t.Fatal(err)
		}
		for i := range maxAnonymousConns {
			if !accepts(t, l) {
				t.Fatalf("anonymous connection %d was refused, want %d accepted", i+1, maxAnonymousConns)
			}
		}
		if accepts(t, l) {
			t.Errorf("anonymous connection %d was accepted, want it refused", maxAnonymousConns+1)
		}
		if _, err := session(t, tc.dial(t, m, tc.node(t, asWorker), inMemory)); err != nil {
			t.Errorf("new session of a node: %v, want nil", err)
		}
		if err := open.CloseSend(); err != nil || open.Context().Err() != nil {
			t.Errorf("open session of a node: %v, %v; want it open", err, open.Context().Err())
		}
	})
}

// accepts reports whether a manager accepts another connection without a certificate. The
// connection stays open until the test ends.
func accepts(t *testing.T, l *bufconn.Listener) bool {
	t.Helper()
	raw, err := l.DialContext(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	conn := tls.Client(raw, &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"}, InsecureSkipVerify: true})
	t.Cleanup(func() { _ = conn.Close() })
	_, err = io.ReadFull(conn, make([]byte, 9)) // the header of its SETTINGS frame
	return err == nil
}
