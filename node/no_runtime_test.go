package node

import (
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func TestADaemonWithoutARuntimeIsNeverReadyAndSaysThatItIsAClient(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	dir, err := os.MkdirTemp("", "node") // the path of a socket is short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	err = Run(t.Context(), Config{StateDir: dir + "/state", RunDir: dir + "/run", Log: slog.New(slog.DiscardHandler)}, func() { t.Error("the daemon was ready") })
	if err == nil || !strings.Contains(err.Error(), "only a client") || !strings.Contains(err.Error(), "docs/install.md") {
		t.Errorf("got %v, want that this ctl is a client, and where the installation is described", err)
	}
}

func TestInfoOutsideASwarmNamesAContainerdThatDoesNotRun(t *testing.T) {
	t.Chdir(t.TempDir()) // the path of a socket is short
	l := &local{node: &Node{cfg: Config{StateDir: "/state"}, keys: &keystore.Store{}, phase: localv1.State_STATE_INACTIVE, containerdSocket: "containerd.sock"}}
	ctx := rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, Local: true})
	const want = "/state/containerd/containerd.log"
	if got, err := l.Info(ctx, nil); len(got.GetConditions()) != 1 || !strings.Contains(got.GetConditions()[0].GetMessage(), want) {
		t.Errorf("got %v, %v; want a condition that names %s", got, err, want)
	}
	socket, err := new(net.ListenConfig).Listen(ctx, "unix", l.node.containerdSocket)
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	if got, err := l.Info(ctx, nil); err != nil || len(got.GetConditions()) != 0 {
		t.Errorf("while containerd listens: got %v, %v; want no condition", got, err)
	}
}
