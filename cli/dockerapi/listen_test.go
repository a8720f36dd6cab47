package dockerapi_test

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/dockerapi"
)

// TestListenReplacesOnlyAStaleSocket is not parallel, because Listen changes the umask of the process.
func TestListenReplacesOnlyAStaleSocket(t *testing.T) {
	dir, err := os.MkdirTemp("", "skep") // short, because a socket's path is limited to 108 bytes
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	path := filepath.Join(dir, "docker.sock")
	first, err := dockerapi.Listen(path, 0o660)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o660 {
		t.Errorf("mode %v, %v; want 0660", info.Mode(), err)
	}
	if _, err := dockerapi.Listen(path, 0o660); err == nil || !strings.Contains(err.Error(), "another process listens at "+path) {
		t.Errorf("a socket in use gives %v", err)
	}
	socket, _ := first.(*net.UnixListener)
	socket.SetUnlinkOnClose(false) // as after a crash
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	again, err := dockerapi.Listen(path, 0o600)
	if err != nil {
		t.Fatalf("a stale socket: %v", err)
	}
	if err := again.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := dockerapi.Listen(path, 0o600); err == nil || !strings.Contains(err.Error(), "is no socket") {
		t.Errorf("a file gives %v", err)
	}
	if _, err := dockerapi.Listen("/"+strings.Repeat("d", 107), 0o600); err == nil || !strings.Contains(err.Error(), "the path has 108 characters, and a socket at most 107") {
		t.Errorf("a long path gives %v", err)
	}
}
