package manager

import (
	"testing"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/consensus"
)

func TestAManagerThatIsLeftBehindNamesItsDisk(t *testing.T) {
	t.Parallel()
	if err := diskRefusal(consensus.Status{LeftBehind: true}); !rpc.IsLeftBehind(err) || rpc.RefusalOf(err).GetNoQuorum() == nil {
		t.Errorf("got %v, want %q as a refusal that sends clients to other managers", err, rpc.LeftBehind)
	}
}
