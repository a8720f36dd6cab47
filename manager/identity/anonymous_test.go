package identity_test

import (
	"crypto/tls"
	"io"
	"testing"
	"testing/synctest"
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
		tc := newTestCluster(t)
		m := tc.serveInMemory(t, tc.node(t, asManager))
		open, err := session(t, tc.dial(t, m, tc.node(t, asWorker)))
		if err != nil {
			t.Fatal(err)
		}
		for i := range maxAnonymousConns {
			if !tc.accepts(t, m) {
				t.Fatalf("anonymous connection %d was refused, want %d accepted", i+1, maxAnonymousConns)
			}
		}
		if tc.accepts(t, m) {
			t.Errorf("anonymous connection %d was accepted, want it refused", maxAnonymousConns+1)
		}
		if _, err := session(t, tc.dial(t, m, tc.node(t, asWorker))); err != nil {
			t.Errorf("new session of a node: %v, want nil", err)
		}
		if err := open.CloseSend(); err != nil || open.Context().Err() != nil {
			t.Errorf("open session of a node: %v, %v; want it open", err, open.Context().Err())
		}
	})
}

// accepts reports whether a manager accepts another connection without a certificate. The
// connection stays open until the test ends.
func (tc *testCluster) accepts(t *testing.T, m *host) bool {
	t.Helper()
	raw, err := tc.dialer(t.Context(), m.address)
	if err != nil {
		t.Fatal(err)
	}
	conn := tls.Client(raw, &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"}, InsecureSkipVerify: true})
	t.Cleanup(func() { _ = conn.Close() })
	_, err = io.ReadFull(conn, make([]byte, 9)) // the header of its SETTINGS frame
	return err == nil
}
