package images_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/namespaces"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// testHost is a containerd, a registry named registry.test with the image "box", and a runtime for one node. The tests reach
// the Store through the real runtime, because only a container shows that an image is complete and in use.
type testHost struct {
	*containerdtest.Host
	t             testing.TB
	ctx           context.Context
	cluster, node id.ID
	runtime       *containerd.Runtime
}

const box = "registry.test/box:1"

func newTestHost(t testing.TB) *testHost {
	t.Helper()
	h := containerdtest.Start(t)
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, h.HostsDir, "registry.test", server.URL)
	th := &testHost{Host: h, t: t, cluster: id.New(), node: id.New()}
	containerdtest.Push(t, server, "box:1", containerdtest.Busybox(t, nil))
	ctx, stop := context.WithTimeout(context.Background(), 2*time.Minute)
	t.Cleanup(stop)
	th.ctx = ctx
	th.runtime = th.newRuntime(th.cluster, th.node)
	return th
}

// newRuntime returns the runtime of a newly started agent.
func (th *testHost) newRuntime(cluster, node id.ID) *containerd.Runtime {
	th.t.Helper()
	r, err := containerd.New(containerd.Config{
		Address: th.Supervisor.Address(), Cluster: cluster, Node: node, ImageCleanupAbove: 85,
		StateDir: filepath.Join(th.Dir, "agent"), HostsDir: th.HostsDir, CgroupParent: th.CgroupParent,
		Log: slog.New(slog.NewTextHandler(th.t.Output(), nil)),
	})
	if err != nil {
		th.t.Fatal(err)
	}
	th.t.Cleanup(func() { r.Close() })
	return r
}

// shell returns a template that runs a shell script in the image "box".
func shell(script string) *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{
		Image: box, Command: []string{"sh", "-c", script}, StopGracePeriod: int64(5 * time.Second),
	}}
}

func (th *testHost) spec(tmpl *modelv1.TaskTemplate) exec.Spec {
	return exec.Spec{Cluster: th.cluster, Node: th.node, Task: id.New(), Service: id.New(), Slot: 1,
		Revision: 1, CreatedIndex: 7, ServiceName: "web", NodeHostname: "bench", Template: tmpl}
}

// start prepares and starts a task.
func (th *testHost) start(tmpl *modelv1.TaskTemplate) (exec.Spec, exec.Controller) {
	th.t.Helper()
	spec := th.spec(tmpl)
	c := th.runtime.Task(spec)
	th.must(c.Prepare(th.ctx))
	th.must(c.Start(th.ctx))
	return spec, c
}

// run runs a task to its end and returns its exit and output.
func (th *testHost) run(tmpl *modelv1.TaskTemplate) (exec.Exit, string) {
	th.t.Helper()
	spec, c := th.start(tmpl)
	end, err := c.Wait(th.ctx)
	th.must(err)
	return end, th.printed(spec)
}

func (th *testHost) printed(spec exec.Spec) string {
	th.t.Helper()
	data, err := os.ReadFile(filepath.Join(th.Dir, "agent", "tasks", spec.Task.String(), "log"))
	th.must(err)
	return string(data)
}

func (th *testHost) must(err error) {
	th.t.Helper()
	if err != nil {
		th.t.Fatal(err)
	}
}

// eventually polls until condition returns true.
func (th *testHost) eventually(what string, condition func() bool) {
	th.t.Helper()
	for !condition() {
		select {
		case <-th.ctx.Done():
			th.t.Fatalf("timed out waiting until %s", what)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// containerd returns a client of the stand's containerd, and a context with the namespace
// of its containers.
func (th *testHost) containerd() (*client.Client, context.Context) {
	th.t.Helper()
	c, err := client.New(th.Supervisor.Address())
	th.must(err)
	th.t.Cleanup(func() { c.Close() })
	return c, namespaces.WithNamespace(th.ctx, "skep")
}
