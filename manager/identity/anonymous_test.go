package identity_test

import (
	"crypto/tls"
	"io"
	"testing"
)

// maxAnonymousConns is the limit of concurrent connections without a certificate to a
// manager (docs/concepts/threat-model.md).
const maxAnonymousConns = 512

// TestAnonymousConnectionsDoNotBlockNodes uses up all connections for callers without a
// certificate. The manager refuses further ones, but still accepts nodes.
func TestAnonymousConnectionsDoNotBlockNodes(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	early := tc.node(t, asWorker)
	open, err := session(t, tc.dial(t, m, early))
	if err != nil {
		t.Fatal(err)
	}
	for i := range maxAnonymousConns {
		if !accepts(t, m.address) {
			t.Fatalf("anonymous connection %d was refused, want %d accepted", i+1, maxAnonymousConns)
		}
	}
	if accepts(t, m.address) {
		t.Errorf("anonymous connection %d was accepted, want it refused", maxAnonymousConns+1)
	}
	if _, err := session(t, tc.dial(t, m, tc.node(t, asWorker))); err != nil {
		t.Errorf("new session of a node: %v, want nil", err)
	}
	if err := open.CloseSend(); err != nil || open.Context().Err() != nil {
		t.Errorf("open session of a node: %v, %v; want it open", err, open.Context().Err())
	}
}

// accepts reports whether a manager accepts another connection without a certificate. The
// connection stays open until the test ends.
func accepts(t *testing.T, address string) bool {
	t.Helper()
	conn, err := tls.Dial("tcp", address, &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"}, InsecureSkipVerify: true})
	if err != nil {
		return false
	}
	t.Cleanup(func() { _ = conn.Close() })
	_, err = io.ReadFull(conn, make([]byte, 9)) // the header of its SETTINGS frame
	return err == nil
}
