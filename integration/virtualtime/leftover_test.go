package virtualtime

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// runtime returns the host's runtime as one of its nodes sees it.
func (h *host) runtime(cluster, node id.ID, identities exec.Identities) exec.Runtime {
	h.containers.UseIdentities(identities)
	h.former = append(h.former, exec.Spec{Cluster: cluster, Node: node})
	return &leftoverRuntime{Runtime: h.containers.Runtime(cluster, node), host: h, cluster: cluster, node: node}
}

// leftoverRuntime also finds the containers of the host's previous nodes.
type leftoverRuntime struct {
	exec.Runtime
	host          *host
	cluster, node id.ID
}

func (r *leftoverRuntime) Leftovers(ctx context.Context) (out []containerd.Leftover, err error) {
	listed := map[id.ID]bool{r.node: true}
	for _, f := range r.host.former {
		if listed[f.Node] {
			continue
		}
		listed[f.Node] = true
		found, err := r.host.containers.Runtime(f.Cluster, f.Node).List(ctx)
		if err != nil {
			return nil, err
		}
		for _, c := range found {
			out = append(out, containerd.Leftover{Container: c, Cluster: f.Cluster, Node: f.Node})
		}
	}
	return out, nil
}

func (r *leftoverRuntime) RemoveLeftover(ctx context.Context, l containerd.Leftover) error {
	c := r.Task(exec.Spec{Cluster: l.Cluster, Node: l.Node, Task: l.Task})
	if err := c.Shutdown(ctx); err != nil {
		return err
	}
	return c.Remove(ctx)
}

func TestLeftoverContainersAreReportedAndPruned(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		m.mustRun("web", 2)
		w.kill()
		w.await()
		if err := os.RemoveAll(filepath.Join(w.disk, "state")); err != nil {
			t.Fatal(err)
		}
		w.start()
		w.join(m, asWorker)
		c.until(time.Minute, "two containers of the previous node and two of the new one", func() bool {
			return w.info().GetLeftoverContainers() == 2 && len(w.containers.Running()) == 4
		})
		prune := func(dry bool) []*localv1.LeftoverContainer {
			t.Helper()
			ctx, stop := c.within(10 * time.Second)
			defer stop()
			resp, err := w.local().PruneContainers(ctx, &localv1.PruneContainersRequest{DryRun: dry})
			if err != nil {
				t.Fatal(err)
			}
			return resp.GetContainers()
		}
		if n := len(prune(true)); n != 2 || len(w.containers.Running()) != 4 {
			t.Errorf("a dry run lists %d containers and leaves %d running, want 2 and 4", n, len(w.containers.Running()))
		}
		if n := len(prune(false)); n != 2 || len(w.containers.Tasks()) != 2 || w.info().GetLeftoverContainers() != 0 {
			t.Errorf("%d containers pruned, %d left, %d reported; want 2, 2 and 0", n, len(w.containers.Tasks()), w.info().GetLeftoverContainers())
		}
		c.until(5*time.Second, "two tasks running", func() bool { return len(m.tasks("web", isRunning)) == 2 })
	})
}
