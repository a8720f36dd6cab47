package containerd_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestLeftoversAreFoundAndRemoved(t *testing.T) {
	th := newTestHost(t)
	out := filepath.Join(t.TempDir(), "end")
	tmpl := shell("trap 'echo stopped >/out/end; exit 0' USR1; while :; do sleep 0.05; done")
	tmpl.Container.StopSignal = "SIGUSR1"
	tmpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: filepath.Dir(out), Target: "/out"}}
	former, _ := th.start(tmpl)
	next := th.newRuntime(th.cluster, id.New()) // the runtime after the state was deleted and the host joined again
	own := th.spec(shell("while :; do sleep 0.05; done"))
	own.Node = id.New()
	now := th.newRuntime(own.Cluster, own.Node)
	th.must(now.Task(own).Prepare(th.ctx))
	th.must(now.Task(own).Start(th.ctx))

	names := func(r *containerd.Runtime) (out []string) {
		t.Helper()
		found, err := r.Leftovers(th.ctx)
		th.must(err)
		for _, l := range found {
			if !l.Running || !strings.HasPrefix(l.Image, "registry.test/box") {
				t.Errorf("leftover %+v, want a running container with its image", l)
			}
			out = append(out, l.ID)
		}
		return out
	}
	both := []string{former.Task.String(), own.Task.String()}
	slices.Sort(both)
	if got := names(next); !slices.Equal(got, both) {
		t.Errorf("a third node found %v, want %v", got, both)
	}
	if got := names(now); !slices.Equal(got, []string{former.Task.String()}) {
		t.Errorf("the current node found %v, want only %v", got, former.Task)
	}
	elsewhere, err := containerd.New(containerd.Config{
		Address: th.Supervisor.Address(), Cluster: id.New(), Node: id.New(), StateDir: t.TempDir(), Log: slog.New(slog.DiscardHandler),
	})
	th.must(err)
	defer elsewhere.Close()
	if got := names(elsewhere); len(got) > 0 {
		t.Errorf("a daemon with another state directory found %v, want none", got)
	}

	found, err := now.Leftovers(th.ctx)
	th.must(err)
	th.must(now.RemoveLeftover(th.ctx, found[0]))
	if got, err := os.ReadFile(out); string(got) != "stopped\n" {
		t.Errorf("the container wrote %q, %v; want a stop with its stop signal", got, err)
	}
	if got := names(now); len(got) > 0 {
		t.Errorf("leftovers %v after the removal, want none", got)
	}
	ownOne := containerd.Leftover{Container: exec.Container{ID: own.Task.String(), Task: own.Task}, Cluster: own.Cluster, Node: own.Node}
	if err := now.RemoveLeftover(th.ctx, ownOne); err == nil {
		t.Error("RemoveLeftover of a container of the current node returned no error")
	}
}
