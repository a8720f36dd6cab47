package node

import (
	"context"
	"net"
	"net/netip"
	"strconv"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/node/metrics"
)

// Environment replaces the network, the unix socket and the container runtime of a node.
// Tests use it to run whole nodes in one process. Fields are required unless they may be nil.
type Environment struct {
	// Listen opens the port for other nodes, and the port for metrics.
	Listen func(address string) (net.Listener, error)
	// ListenUnix opens the unix sockets for users and for tasks. Its connections must have a method
	// PeerUID() (uint32, error) that returns the user of the peer.
	ListenUnix func(path string) (net.Listener, error)
	// Dial connects to a port of another node.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Interfaces returns the addresses of each interface that is up.
	Interfaces func() (map[string][]netip.Addr, error)
	// Runtime returns the container runtime of a node. Its containers have no volumes, unless it is a volumeUser.
	Runtime func(cluster, node id.ID, identities exec.Identities) exec.Runtime
	// Observer receives every change of the state while the node is a manager. May be nil.
	Observer store.Observer
	// BeforeJournalWrite can delay or fail each commit of the agent's journal. May be nil.
	BeforeJournalWrite func() error
	// Router replaces the router of the container network. May be nil: the node then does not probe other nodes.
	Router network.SimulatedRouter
}

func (e *Environment) listen(address string) (net.Listener, error) {
	if e == nil {
		return net.Listen("tcp", address)
	}
	return e.Listen(address)
}

func (e *Environment) listenForMetrics(a metrics.Address) (net.Listener, error) {
	if e == nil {
		return a.Listen()
	}
	return e.Listen(a.String())
}

// environmentAddresses implements addresses with Outside.Interfaces.
type environmentAddresses func() (map[string][]netip.Addr, error)

func (a environmentAddresses) interfaces() (map[string][]netip.Addr, error) { return a() }

// dial returns nil for the machine's own network.
func (e *Environment) dial() func(ctx context.Context, address string) (net.Conn, error) {
	if e == nil {
		return nil
	}
	return e.Dial
}

// observer returns nil outside of tests.
func (e *Environment) observer() store.Observer {
	if e == nil {
		return nil
	}
	return e.Observer
}

// beforeJournalWrite returns nil outside of tests.
func (e *Environment) beforeJournalWrite() func() error {
	if e == nil {
		return nil
	}
	return e.BeforeJournalWrite
}

// runtime is a container runtime with background work. Run must run as long as the
// membership; Close releases the runtime.
type runtime interface {
	exec.Runtime
	Run(ctx context.Context) error
	Close() error
}

// moveNetwork carries the moves of volumes in an Environment.
type moveNetwork struct{ mem *member }

func (m moveNetwork) Listen(_ context.Context, port int) (net.Listener, error) {
	host := m.mem.advertised()
	if withoutPort, _, err := net.SplitHostPort(host); err == nil {
		host = withoutPort
	}
	return m.mem.node.cfg.Environment.Listen(net.JoinHostPort(host, strconv.Itoa(port)))
}

func (m moveNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	return m.mem.node.cfg.Environment.Dial(ctx, address)
}

// A volumeUser is a runtime of an Environment that can give the volumes of the node to its containers.
type volumeUser interface {
	WithVolumes(volumes exec.Volumes) exec.Runtime
}

// sharedRuntime is a runtime that all memberships of a node share.
type sharedRuntime struct{ exec.Runtime }

// Run only waits for ctx.
func (sharedRuntime) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Close does nothing, because the runtime is shared.
func (sharedRuntime) Close() error { return nil }
