package virtualtime

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/skep-project/skep/internal/wait"
)

// A network carries bytes between hosts, which it identifies by address. A held path
// delivers nothing and loses nothing, like TCP during a temporary outage.
type network struct {
	mu       sync.Mutex // guards the whole network; never held during I/O
	stacks   map[string]*stack
	held     map[path]bool
	isolated map[string]bool
	// movedAddress maps hosts without an address on eth0 to their address on eth1.
	movedAddress map[string]netip.Addr
	// forwarded maps an address to the host that gets its connections.
	forwarded map[string]string
	// closed contains the paths that refuse new connections. Existing connections
	// continue.
	closed map[path]bool
	conns  map[*conn]struct{}
	// changed is closed and replaced when a path or a port opens.
	changed chan struct{}
}

// A path is one direction between two hosts.
type path struct{ from, to string }

func newNetwork() *network {
	return &network{
		stacks: make(map[string]*stack), held: make(map[path]bool), isolated: make(map[string]bool), movedAddress: make(map[string]netip.Addr), closed: make(map[path]bool),
		forwarded: make(map[string]string), conns: make(map[*conn]struct{}), changed: make(chan struct{}),
	}
}

// open reports whether the path between two hosts delivers bytes. The caller holds n.mu.
func (n *network) open(from, to string) bool {
	return from == to || !n.isolated[from] && !n.isolated[to] && !n.held[path{from, to}]
}

// change changes paths and delivers the data on paths that are open afterwards.
func (n *network) change(do func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	do()
	for c := range n.conns {
		c.deliver()
	}
	n.wake()
}

func (n *network) wake() {
	close(n.changed)
	n.changed = make(chan struct{})
}

// isolate isolates a host, or ends the isolation.
func (n *network) isolate(host string, dark bool) { n.change(func() { n.isolated[host] = dark }) }

// hold holds one direction between two hosts, or releases it.
func (n *network) hold(from, to string, held bool) {
	n.change(func() { n.held[path{from, to}] = held })
}

// split holds both directions between two hosts, or releases them.
func (n *network) split(a, b string, held bool) {
	n.change(func() { n.held[path{a, b}], n.held[path{b, a}] = held, held })
}

// refuseConns refuses new connections from one host to another, or accepts them again.
func (n *network) refuseConns(from, to string, shut bool) {
	n.change(func() { n.closed[path{from, to}] = shut })
}

// forward sends new connections for an address to the same port of a host, as a router with DNAT does.
func (n *network) forward(address, host string) { n.change(func() { n.forwarded[address] = host }) }

// moveAddress removes a host's address from its interface eth0 and assigns other to eth1.
// The zero address reverses this.
func (n *network) moveAddress(host string, other netip.Addr) {
	n.change(func() {
		if delete(n.movedAddress, host); other.IsValid() {
			n.movedAddress[host] = other
		}
	})
}

// A stack is the network access of one process, and ends with it.
type stack struct {
	net   *network
	host  string
	dead  bool
	ports map[string]*listener
	// isTaken reports whether another program has the port that this process opens next. May be nil.
	isTaken func() bool
}

// stack returns the stack of a new process on a host. The previous process must be dead.
func (n *network) stack(host string) *stack {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := &stack{net: n, host: host, ports: make(map[string]*listener)}
	n.stacks[host] = s
	return s
}

// kill ends the process without closing its connections. Its host resets them if it is
// reachable.
func (s *stack) kill() {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	s.dead = true
	for _, l := range s.ports {
		l.end()
	}
	for c := range s.net.conns {
		if c.stack != s {
			continue
		}
		c.broken = net.ErrClosed
		c.peer.resetInFlight = !s.net.isolated[s.host]
		c.peer.deliver()
		c.wake()
		delete(s.net.conns, c)
	}
	s.net.wake()
}

var (
	errDead    = errors.New("the process is dead")
	errRefused = &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	errReset   = &net.OpError{Op: "read", Net: "tcp", Err: os.NewSyscallError("read", syscall.ECONNRESET)}
)

// interfaces returns the addresses of the host.
func (s *stack) interfaces() (map[string][]netip.Addr, error) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	if other, ok := s.net.movedAddress[s.host]; ok {
		return map[string][]netip.Addr{"eth1": {other}}, nil
	}
	own, err := netip.ParseAddr(s.host)
	return map[string][]netip.Addr{"eth0": {own}}, err
}

// listen listens on host:port or on the unix socket at a path.
func (s *stack) listen(address string) (net.Listener, error) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	if s.dead {
		return nil, errDead
	}
	if _, ok := s.net.movedAddress[s.host]; ok && !filepath.IsAbs(address) {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: os.NewSyscallError("bind", syscall.EADDRNOTAVAIL)}
	}
	if s.ports[address] != nil || s.isTaken != nil && s.isTaken() {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: os.NewSyscallError("bind", syscall.EADDRINUSE)}
	}
	l := &listener{stack: s, address: addr(address), arrived: make(chan struct{}, 1), ended: make(chan struct{})}
	s.ports[address] = l
	s.net.wake()
	return l, nil
}

// dial connects to a port of a host. It blocks while either direction is held, like a
// connection attempt without a response.
func (s *stack) dial(ctx context.Context, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	for {
		c, changed, err := s.try(host, address)
		if c != nil || err != nil {
			return c, err
		}
		select {
		case <-ctx.Done():
			return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: addr(address), Err: ctx.Err()}
		case <-changed:
		}
	}
}

func (s *stack) try(host, address string) (net.Conn, <-chan struct{}, error) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	if target, ok := s.net.forwarded[host]; ok {
		host, address = target, target+address[len(host):]
	}
	switch to := s.net.stacks[host]; {
	case s.dead:
		return nil, nil, errDead
	case !s.net.open(s.host, host) || !s.net.open(host, s.host):
		return nil, s.net.changed, nil
	case to == nil || to.dead || to.ports[address] == nil || s.net.closed[path{s.host, host}]:
		return nil, nil, errRefused
	default:
		return to.ports[address].join(s), nil, nil
	}
}

// dialUnix connects to the unix socket at a path on the same host.
func (s *stack) dialUnix(path string) (net.Conn, error) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	l := s.ports[path]
	if l == nil || s.dead {
		return nil, errRefused
	}
	return l.join(&stack{net: s.net, host: s.host}), nil
}

// A listener is an open port.
type listener struct {
	stack   *stack
	address addr
	queue   []*conn
	arrived chan struct{} // capacity 1: queue is not empty
	ended   chan struct{}
	closed  bool
}

// join creates a connection and queues its server end. The caller holds the network's
// lock.
func (l *listener) join(from *stack) net.Conn {
	n := l.stack.net
	near := &conn{net: n, stack: from, local: addr(from.host + ":50000"), remote: l.address, changed: make(chan struct{})}
	far := &conn{net: n, stack: l.stack, local: l.address, remote: near.local, changed: make(chan struct{})}
	near.peer, far.peer = far, near
	n.conns[near], n.conns[far] = struct{}{}, struct{}{}
	l.queue = append(l.queue, far)
	wait.Notify(l.arrived)
	return near
}

// Accept returns the next connection.
func (l *listener) Accept() (net.Conn, error) {
	for {
		select {
		case <-l.ended:
			return nil, net.ErrClosed
		case <-l.arrived:
		}
		if c := l.next(); c != nil {
			return c, nil
		}
	}
}

func (l *listener) next() net.Conn {
	l.stack.net.mu.Lock()
	defer l.stack.net.mu.Unlock()
	if len(l.queue) == 0 {
		return nil
	}
	c := l.queue[0]
	if l.queue = l.queue[1:]; len(l.queue) > 0 {
		wait.Notify(l.arrived)
	}
	return c
}

// Close closes the port.
func (l *listener) Close() error {
	l.stack.net.mu.Lock()
	defer l.stack.net.mu.Unlock()
	l.end()
	return nil
}

// end closes the port and its queued connections. The caller holds the network's lock.
func (l *listener) end() {
	if l.closed {
		return
	}
	l.closed = true
	if l.stack.ports[string(l.address)] == l {
		delete(l.stack.ports, string(l.address))
	}
	close(l.ended)
	for _, c := range l.queue {
		c.broken, c.peer.resetInFlight = net.ErrClosed, true
		c.peer.deliver()
		delete(l.stack.net.conns, c)
	}
	l.queue = nil
}

// Addr returns the listener's address.
func (l *listener) Addr() net.Addr { return l.address }

// addr is host:port, or the path of a socket.
type addr string

func (addr) Network() string  { return "tcp" }
func (a addr) String() string { return string(a) }
