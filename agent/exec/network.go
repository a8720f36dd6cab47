package exec

import (
	"context"
	"net/netip"

	"github.com/skep-project/skep/internal/id"
)

// A Network connects the containers of this host to the networks of their tasks. Its methods
// are safe for concurrent use and may be repeated, also by the next process.
type Network interface {
	// Attach creates the network namespace of a task and returns when the task can reach the
	// other tasks of its networks. createdIndex is the index of the log entry that created the
	// task: Attach waits for network state of this index or a later one. It returns
	// [taskstate.ErrRejected] if this host can never connect the task. Repeated calls return the same
	// values, also after a reboot, when Attach creates the namespace again. create may be nil.
	Attach(ctx context.Context, task id.ID, createdIndex uint64, create NamespaceCreator) (NetworkNamespace, error)
	// Drain returns when no node sends new connections to a task that is to be stopped. Open
	// connections stay. It returns nil at once if the task gets none, for example because its
	// service has no other task to which they could go.
	Drain(ctx context.Context, task id.ID) error
	// Detach deletes the network namespace of a task. It returns nil if there is none.
	Detach(ctx context.Context, task id.ID) error
}

// A NamespaceCreator creates a network namespace and mounts it at path. With it, a user namespace can own the network of its
// container. Attach calls it only if the task has no namespace.
type NamespaceCreator func(path string) error

// A NetworkNamespace is the network namespace of one task. Its loopback interface is up.
type NetworkNamespace struct {
	// Path is a file that refers to the namespace.
	Path string
	// Addresses has the address of the task in each of its networks, in the order of its
	// template.
	Addresses []netip.Addr
	// Nameserver resolves the names of the networks and all others.
	Nameserver netip.Addr
	// Host is the address at which the task reaches its host, unless all its networks are internal.
	Host netip.Addr
}
