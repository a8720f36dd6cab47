package node

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// leftoverRuntime finds and removes containers that this host ran under another node id.
type leftoverRuntime interface {
	Leftovers(ctx context.Context) ([]containerd.Leftover, error)
	// RemoveLeftover stops a container with its own signal and grace period, and removes
	// it.
	RemoveLeftover(ctx context.Context, l containerd.Leftover) error
}

// leftoversOf returns rt as a leftoverRuntime, or nil if it does not implement that.
func leftoversOf(rt runtime) leftoverRuntime {
	if l, ok := rt.(sharedRuntime); ok {
		found, _ := l.Runtime.(leftoverRuntime)
		return found
	}
	found, _ := rt.(leftoverRuntime)
	return found
}

// leftoverRetry is the pause after the runtime did not answer.
const leftoverRetry = 5 * time.Second

// findLeftovers counts and logs the containers that this host ran under another node id.
// It retries until the runtime answers.
func (mem *member) findLeftovers(ctx context.Context) {
	rt := leftoversOf(mem.runtime)
	if rt == nil {
		return
	}
	found, err := rt.Leftovers(ctx)
	for ; err != nil; found, err = rt.Leftovers(ctx) {
		if mem.pause(ctx, leftoverRetry, nil); ctx.Err() != nil {
			return
		}
	}
	mem.node.setLeftovers(len(found))
	if len(found) == 0 {
		return
	}
	names := make([]string, 0, len(found))
	for _, c := range found {
		names = append(names, c.ID)
	}
	mem.node.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "this host has containers from a previous node id; remove them with ctl container prune",
		slog.Int("count", len(names)), slog.String("containers", strings.Join(names, " ")))
}

func (n *Node) setLeftovers(count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leftovers = uint32(count) //nolint:gosec // a host has fewer than 2^32 containers
}

func (n *Node) leftoverCount() uint32 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.leftovers
}

// PruneContainers stops and removes the containers that this host ran under another node
// id.
func (l *local) PruneContainers(ctx context.Context, req *localv1.PruneContainersRequest) (*localv1.PruneContainersResponse, error) {
	if err := requireLocal(ctx); err != nil {
		return nil, err
	}
	who, err := l.node.self()
	if err != nil {
		return nil, err
	}
	rt, err := l.node.anyRuntime(who)
	if err != nil {
		return nil, err
	}
	defer rt.Close() //nolint:errcheck // the removal has already finished or failed
	leftovers := leftoversOf(rt)
	if leftovers == nil {
		return &localv1.PruneContainersResponse{}, nil
	}
	found, err := leftovers.Leftovers(ctx)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrUnavailable, "%v", err)
	}
	if now, err := l.node.self(); err != nil || now != who {
		return nil, rpc.Errorf(errdefs.ErrUnavailable, "this node is joining or leaving a swarm; try again")
	}
	out := &localv1.PruneContainersResponse{}
	for _, c := range found {
		out.Containers = append(out.Containers, &localv1.LeftoverContainer{
			Id: c.ID, Service: c.Service.String(), Image: c.Image, Cluster: c.Cluster.Bytes(), Node: c.Node.Bytes(), Running: c.Running,
		})
	}
	if req.GetDryRun() {
		return out, nil
	}
	var g errgroup.Group
	for _, c := range found {
		g.Go(func() error { return leftovers.RemoveLeftover(ctx, c) })
	}
	err = g.Wait()
	if left, lerr := leftovers.Leftovers(ctx); lerr == nil {
		l.node.setLeftovers(len(left))
	}
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrUnavailable, "not all containers were removed: %v", err)
	}
	return out, nil
}

// self returns the current cluster and node id of this host. They are zero if the host is
// in no cluster.
func (n *Node) self() (ca.Identity, error) {
	cluster, node, err := n.keys.IDs()
	if errors.Is(err, fs.ErrNotExist) {
		return ca.Identity{}, nil
	}
	if err != nil {
		return ca.Identity{}, rpc.Errorf(errdefs.ErrFailedPrecondition, "the identity of this node cannot be read, so its own containers are not known: %v", err)
	}
	return ca.Identity{Cluster: cluster, Node: node}, nil
}

// anyRuntime returns a runtime for who. If who is zero, it returns one for a new node id
// without containers. The caller must close it.
func (n *Node) anyRuntime(who ca.Identity) (runtime, error) {
	if who.Node.IsZero() {
		who = ca.Identity{Cluster: id.New(), Node: id.New()}
	}
	network, err := n.newContainerNetwork(nil, sealed.Secret{}) // only detaches containers
	if err != nil {
		return nil, err
	}
	output, err := n.newContainerOutput() // only removes logs
	if err != nil {
		return nil, err
	}
	guards, err := n.anyGuards()
	if err != nil {
		return nil, err
	}
	return n.newRuntime(who, network, unsupervisedOutput{output}, guards, n.anyIdentities())
}
