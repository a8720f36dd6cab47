package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/sealed"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// TestFirstPhaseOfLockedManager checks the state that a locked manager reports
// before its membership runs.
func TestFirstPhaseOfLockedManager(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	phase := func() localv1.State {
		root, err := os.OpenRoot(dir)
		if err != nil {
			t.Fatal(err)
		}
		n := &Node{}
		if n.keys, err = keystore.Open(root); err != nil {
			t.Fatal(err)
		}
		if err := n.keys.Relock(sealed.NewUnlockKey(), 1, nil); err != nil && !n.keys.Locked() {
			t.Fatal(err)
		}
		return n.firstPhase()
	}
	if got := phase(); got != localv1.State_STATE_INACTIVE {
		t.Errorf("state without an identity is %v, want inactive", got)
	}
	// The key store creates its keys again while it has no identity.
	if _ = phase(); os.WriteFile(filepath.Join(dir, "identity.json"), []byte("{}"), 0o600) != nil {
		t.Fatal("writing the identity file failed")
	}
	if got := phase(); got != localv1.State_STATE_LOCKED {
		t.Errorf("state after a restart is %v, want locked", got)
	}
}
