package exectest

import (
	"context"
	"maps"
	"math"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
)

// A Network is an in-memory [exec.Network]. It belongs to a host and outlives every agent
// that runs there. By default it connects each task at once. Its methods are safe for
// concurrent use.
type Network struct {
	dir string

	mu       sync.Mutex // guards the fields below; held for memory only
	index    uint64
	err      error
	update   chan struct{} // closed and replaced when index or err changes
	tasks    map[id.ID][]netip.Addr
	attached map[id.ID]bool
	drain    func(ctx context.Context, task id.ID) error // nil: no task gets new connections
}

var _ exec.Network = (*Network)(nil)

// NewNetwork returns a network without tasks. The paths of its namespaces are below dir. The
// network creates no files there.
func NewNetwork(dir string) *Network {
	return &Network{
		dir: dir, index: math.MaxUint64, update: make(chan struct{}),
		tasks: make(map[id.ID][]netip.Addr), attached: make(map[id.ID]bool),
	}
}

// SetIndex sets the index of the network state. Attach waits while a task's entry is newer.
func (n *Network) SetIndex(index uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.index = index
	n.changed()
}

// SetError makes Attach, Drain and Detach fail with err, also calls that wait. nil ends that state.
func (n *Network) SetError(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.err = err
	n.changed()
}

// SetAddresses sets the addresses of a task. A task without this call gets one address.
func (n *Network) SetAddresses(task id.ID, addresses ...netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.tasks[task] = slices.Clone(addresses)
}

// SetDrain sets the function that drains tasks. It must be safe for concurrent use. nil ends that.
func (n *Network) SetDrain(drain func(ctx context.Context, task id.ID) error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.drain = drain
}

// Tasks returns the tasks that have a network namespace, ordered by id.
func (n *Network) Tasks() []id.ID {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.SortedFunc(maps.Keys(n.attached), id.Compare)
}

// Reboot deletes every namespace, as a reboot of the host does.
func (n *Network) Reboot() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.attached)
}

// changed wakes every Attach that waits. The caller holds n.mu.
func (n *Network) changed() {
	close(n.update)
	n.update = make(chan struct{})
}

// Attach creates the namespace of a task.
func (n *Network) Attach(ctx context.Context, task id.ID, createdIndex uint64, _ exec.NamespaceCreator) (exec.NetworkNamespace, error) {
	for {
		ns, update, err := n.tryAttach(task, createdIndex)
		if update == nil {
			return ns, err
		}
		select {
		case <-ctx.Done():
			return exec.NetworkNamespace{}, ctx.Err()
		case <-update:
		}
	}
}

// tryAttach returns a channel to wait for if the network state is too old.
func (n *Network) tryAttach(task id.ID, createdIndex uint64) (exec.NetworkNamespace, <-chan struct{}, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.err != nil:
		return exec.NetworkNamespace{}, nil, n.err
	case n.index < createdIndex:
		return exec.NetworkNamespace{}, n.update, nil
	}
	if n.tasks[task] == nil {
		next := len(n.tasks) + 1
		n.tasks[task] = []netip.Addr{netip.AddrFrom4([4]byte{10, 0, byte(next >> 8), byte(next)})}
	}
	n.attached[task] = true
	return exec.NetworkNamespace{
		Path: filepath.Join(n.dir, task.String()), Addresses: slices.Clone(n.tasks[task]),
		Nameserver: netip.AddrFrom4([4]byte{127, 0, 0, 11}), Host: netip.AddrFrom4([4]byte{192, 0, 2, 254}),
	}, nil, nil
}

// Drain returns at once, unless SetDrain was called.
func (n *Network) Drain(ctx context.Context, task id.ID) error {
	n.mu.Lock()
	drain, err := n.drain, n.err
	n.mu.Unlock()
	if err != nil || drain == nil {
		return err
	}
	return drain(ctx, task)
}

// Detach deletes the namespace of a task.
func (n *Network) Detach(_ context.Context, task id.ID) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.err != nil {
		return n.err
	}
	delete(n.attached, task)
	return nil
}
