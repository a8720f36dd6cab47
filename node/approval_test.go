package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func TestTheStateShowsAJoinWhoseCommandWasInterrupted(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		unblock := make(chan struct{})
		n := &Node{commands: make(chan command), changed: make(chan struct{}), cfg: Config{StateDir: dir, Log: slog.New(slog.DiscardHandler), Environment: &Environment{
			Interfaces: func() (map[string][]netip.Addr, error) { return nil, nil },
			Dial: func(context.Context, string) (net.Conn, error) {
				<-unblock
				return nil, errors.New("no answer")
			},
		}}}
		var err error
		if n.state, err = os.OpenRoot(dir); err == nil {
			defer n.state.Close()
			n.keys, err = keystore.Open(n.state)
		}
		if err != nil {
			t.Fatal(err)
		}
		wantState := func(state localv1.State, text string) {
			t.Helper()
			synctest.Wait()
			if got := n.info(); got.GetState() != state || !strings.Contains(got.GetError(), text) {
				t.Errorf("got %v with %q, want %v with %q", got.GetState(), got.GetError(), state, text)
			}
		}
		go n.run(t.Context())
		caller, interrupt := context.WithCancel(rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, Local: true}))
		go (&local{node: n}).Join(caller, &localv1.JoinRequest{Token: ca.Token{Secret: ca.NewTokenSecret()}.Reveal(), Remotes: []string{"m1:2377"}})
		synctest.Wait()
		interrupt()
		wantState(localv1.State_STATE_PENDING, "waiting for a manager at m1:2377")
		close(unblock)
		wantState(localv1.State_STATE_INACTIVE, "no answer")
	})
}
