package containerd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// noContainers is the container store of a containerd without containers.
type noContainers struct{ containers.Store }

func (noContainers) Get(context.Context, string) (containers.Container, error) {
	return containers.Container{}, errdefs.ErrNotFound
}

func TestTaskWithNetworksIsRejectedWithoutNetwork(t *testing.T) {
	t.Parallel()
	cl, err := client.New("", client.WithServices(client.WithContainerStore(noContainers{})))
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{}, Networks: []*modelv1.NetworkMembership{{}}}
	err = (&Runtime{client: cl, discardLog: newDiscardLog()}).Task(exec.Spec{Task: id.New(), Template: tmpl}).Prepare(t.Context())
	if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "cannot connect containers to networks") {
		t.Errorf("Prepare: %v, want a rejection with the reason", err)
	}
}

func TestExitLabelsRoundTrip(t *testing.T) {
	t.Parallel()
	for _, want := range []exec.Exit{
		{Code: 137, At: time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC), OOM: true},
		{OOMKills: 2},
		{},
	} {
		if got := exitOf(exitLabels(want)); got == nil || *got != want {
			t.Errorf("exit %+v, want %+v", got, want)
		}
	}
	if got := exitOf(map[string]string{labelStarted: "x"}); got != nil {
		t.Errorf("exit %+v of a container without one, want nil", *got)
	}
}

func TestOOMKills(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	write(t, filepath.Join(root, "memory", "skep", "one", "memory.oom_control"), "oom_kill_disable 0\nunder_oom 0\noom_kill 3\n")
	write(t, filepath.Join(root, "skep", "two", "memory.events"), "low 0\nhigh 0\nmax 9\noom 1\noom_kill 2\n")
	for group, want := range map[string]int{"/skep/one": 3, "/skep/two": 2, "/skep/none": 0} {
		if got := oomKills(root, group); got != want {
			t.Errorf("%s: %d, want %d", group, got, want)
		}
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestLogIsTruncatedDuringWrites(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "log")
	writer, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	step := func(print, log, old string) {
		t.Helper()
		if _, err := writer.WriteString(print); err != nil {
			t.Fatal(err)
		}
		if err := truncateLog(path, 8); err != nil {
			t.Fatal(err)
		}
		got, _ := os.ReadFile(path)
		gotOld, _ := os.ReadFile(path + ".1")
		if string(got) != log || string(gotOld) != old {
			t.Errorf("after %q: log %q and old log %q, want %q and %q", print, got, gotOld, log, old)
		}
	}
	step("12345678", "12345678", "")
	step("9abc", "", "56789abc")
	step("def", "def", "56789abc")
}

func TestShimAddress(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "new", "bootstrap.json"), `{"version":3,"address":"unix:///run/s/1","protocol":"ttrpc"}`)
	write(t, filepath.Join(dir, "old", "address"), "unix:///run/s/2")
	write(t, filepath.Join(dir, "grpc", "bootstrap.json"), `{"version":3,"address":"unix:///run/s/1","protocol":"grpc"}`)
	write(t, filepath.Join(dir, "vsock", "bootstrap.json"), `{"version":3,"address":"vsock://1","protocol":"ttrpc"}`)
	for name, want := range map[string]string{"new": "/run/s/1 3", "old": "/run/s/2 2", "grpc": "", "vsock": "", "none": ""} {
		path, version, err := shimAddress(filepath.Join(dir, name))
		got := ""
		if err == nil {
			got = fmt.Sprint(path, " ", version)
		}
		if got != want {
			t.Errorf("%s: %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestParentOf(t *testing.T) {
	t.Parallel()
	if got, err := parentOf(uint32(os.Getpid())); err != nil || got != os.Getppid() {
		t.Errorf("%d, %v; want %d", got, err, os.Getppid())
	}
}

func TestHangingCallTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := func(ctx context.Context, _ string, _, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
			<-ctx.Done()
			return ctx.Err()
		}
		begin := time.Now()
		err := withCallTimeout(t.Context(), "/containerd.services.containers.v1.Containers/Get", nil, nil, nil, hang)
		if took := time.Since(begin); took != callTimeout || grpcstatus.Code(err) != codes.Unavailable {
			t.Errorf("call: %v after %v, want unavailable after %v", err, took, callTimeout)
		}
		ctx, stop := context.WithTimeout(t.Context(), 10*callTimeout)
		defer stop()
		begin = time.Now()
		err = withCallTimeout(ctx, "/containerd.services.tasks.v1.Tasks/Wait", nil, nil, nil, hang)
		if took := time.Since(begin); took != 10*callTimeout || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Wait call: %v after %v, want the caller's deadline", err, took)
		}
	})
}

func TestTheJournalHasTheFieldsOfDocker(t *testing.T) {
	t.Parallel()
	task := id.MustParse("0000000000000000000000001")
	s := exec.Spec{Task: task, Slot: 2, ServiceName: "web", Template: &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{Image: "nginx:1", Labels: map[string]string{"com.example.tier": "front", "image-name": "fake"}},
		LogDriver: &modelv1.LogDriver{Name: "journald", Labels: []string{"com.example.tier", "image-name"}},
	}}
	want := map[string]string{
		"CONTAINER_ID": task.Short(), "CONTAINER_ID_FULL": task.String(), "CONTAINER_NAME": "web.2." + task.String(), "CONTAINER_TAG": "web",
		"SYSLOG_IDENTIFIER": "web", "IMAGE_NAME": "nginx:1", "COM_EXAMPLE_TIER": "front",
	}
	if got, err := journalFields(s); err != nil || !maps.Equal(got, want) {
		t.Errorf("fields %v, %v; want %v", got, err, want)
	}
	s.Template.LogDriver.Name = "local"
	if got, err := journalFields(s); err != nil || got != nil {
		t.Errorf("fields %v, %v for the driver local, want none", got, err)
	}
}
