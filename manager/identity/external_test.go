package identity_test

import (
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/identity"
)

// TestSettleUpdatesOnlyCurrentCertificate checks that a late answer of an external CA does
// not change a newer certificate.
func TestSettleUpdatesOnlyCurrentCertificate(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	reg := identity.NewRegistry(tc.db)
	node := tc.node(t, asManager).Get().Identity.Node
	as := proto.CloneOf(tc.store.Snapshot().Node(node).GetCurrent())
	as.Serial, as.NotBefore, as.NotAfter, as.IssuedAt = []byte("another"), 2, time.Now().Add(time.Hour).UnixNano(), 3
	if err := reg.UpdateNodeCertificate(t.Context(), node, as); err != nil {
		t.Fatal(err)
	}
	if got := tc.store.Snapshot().Node(node).GetCurrent(); !proto.Equal(got, as) {
		t.Errorf("recorded certificate is %v, want %v", got, as)
	}
	for name, change := range map[string]func(){
		"another key":        func() { as.KeySha256 = []byte("x") },
		"another root":       func() { as.Issuer = []byte("x") },
		"another generation": func() { as.Generation++ },
	} {
		was := proto.CloneOf(as)
		change()
		if err := reg.UpdateNodeCertificate(t.Context(), node, as); !errdefs.IsAborted(err) {
			t.Errorf("%s: %v, want Aborted", name, err)
		}
		as = was
	}
	if err := reg.UpdateNodeCertificate(t.Context(), id.New(), as); !errdefs.IsPermissionDenied(err) {
		t.Errorf("SettleNode of a removed node = %v, want PermissionDenied", err)
	}
	if err := reg.UpdateUserCertificate(t.Context(), id.New(), as); !errdefs.IsNotFound(err) {
		t.Errorf("SettleUser of a removed user = %v, want NotFound", err)
	}
}
