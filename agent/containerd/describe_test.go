package containerd

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"testing"

	versionapi "github.com/containerd/containerd/api/services/version/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
)

// The agent notices a missing containerd by this error.
func TestTheDiskUsageIsUnavailableWithoutContainerd(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	r, err := New(Config{Address: filepath.Join(dir, "c.sock"), StateDir: dir, Cluster: id.New(), Node: id.New(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()
	if _, _, err := r.DiskUsage(t.Context()); !exec.Unavailable(err) {
		t.Errorf("got %v, want that the runtime is unavailable", err)
	}
}

// TestTheHostIsDescribedWithoutContainerd: containerd can start later than the daemon, or hang.
func TestTheHostIsDescribedWithoutContainerd(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	r, err := New(Config{
		Address: filepath.Join(dir, "c.sock"), StateDir: dir, Cluster: id.New(), Node: id.New(),
		GenericResources: map[string]int64{"gpu": 2}, Devices: []string{"/dev/null"}, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()
	ctx, stop := context.WithCancel(t.Context())
	stop()
	d, err := r.Describe(ctx)
	if err == nil || d.GetRuntime() != "" {
		t.Errorf("runtime %q, error %v; want an error and no version", d.GetRuntime(), err)
	}
	if r := d.GetResources(); d.GetOs() != "linux" || d.GetArchitecture() == "" || r.GetNanoCpus() == 0 || r.GetMemoryBytes() == 0 || r.GetGeneric()["gpu"] != 2 || len(d.GetDevices()) != 1 {
		t.Errorf("description %v, want platform, resources and devices", d)
	}
}

// onlyVersion is a containerd that reports its version and does nothing else.
type onlyVersion struct {
	versionapi.UnimplementedVersionServer
	version string
}

func (v onlyVersion) Version(context.Context, *emptypb.Empty) (*versionapi.VersionResponse, error) {
	return &versionapi.VersionResponse{Version: v.version}, nil
}

func TestAnOldContainerdCausesOneWarning(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]int{"1.6.20~ds1": 1, "v1.7.13": 1, "v1.7.14": 0, "2.0.0+unknown": 0, "main": 0} {
		dir, printed := t.TempDir(), &strings.Builder{}
		socket, err := net.Listen("unix", filepath.Join(dir, "c.sock"))
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		versionapi.RegisterVersionServer(server, onlyVersion{version: version})
		go server.Serve(socket)
		t.Cleanup(server.Stop)
		r, err := New(Config{Address: socket.Addr().String(), StateDir: dir, Cluster: id.New(), Node: id.New(), Log: slog.New(slog.NewTextHandler(printed, nil))})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { r.Close() })
		for range 2 {
			if _, err := r.Describe(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Count(printed.String(), "use 1.7.14 or later"); got != want {
			t.Errorf("containerd %s: %d warnings, want %d", version, got, want)
		}
	}
}
