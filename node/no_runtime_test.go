package node

import (
	"log/slog"
	"os"
	"strings"
	"testing"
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
