package node

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/network"
)

func TestHostStopExtendsTimeout(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notify")
	systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	ctx, stop := context.WithCancel(t.Context())
	var extending sync.WaitGroup
	defer extending.Wait()
	defer stop()
	extending.Go(func() { extendStopTime(ctx) })

	if err := systemd.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	message := make([]byte, 100)
	n, err := systemd.Read(message)
	if got, want := string(message[:n]), "EXTEND_TIMEOUT_USEC=30000000"; err != nil || got != want {
		t.Errorf("systemd received %q, %v; want %q", got, err, want)
	}
}

// TestHostShutdownStopsContainers checks that only a shutdown of the host stops the
// containers, also if the daemon was asked to stop at the same moment. The agent does not
// run, so the attempt to stop them is logged as failed.
func TestHostShutdownStopsContainers(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "") // no message to the systemd of this machine
	happened, stop := context.WithCancel(t.Context())
	stop()
	never := t.Context()
	containers, err := network.New(network.Config{RunDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name        string
		asked, down context.Context
		want        bool
	}{
		{"the daemon was asked to stop", happened, never, false},
		{"the host shuts down", never, happened, true},
		{"both", happened, happened, true},
	} {
		for range 50 { // select chooses at random
			var logged strings.Builder
			n := &Node{
				cfg:    Config{HostDown: tt.down.Done(), Log: slog.New(slog.NewTextHandler(&logged, nil))},
				member: &member{agent: &agent.Agent{}, network: &containerNetwork{Manager: containers}},
			}
			n.awaitStop(t.Context(), tt.asked)
			if got := strings.Contains(logged.String(), "before the host shuts down"); got != tt.want {
				t.Fatalf("%s: containers stopped = %v, want %v; log: %s", tt.name, got, tt.want, logged.String())
			}
		}
	}
}
