package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/internal/sockets"
)

// Dial connects to a port on the loopback address of the container.
func (c *controller) Dial(ctx context.Context, port uint16) (net.Conn, error) {
	return c.dialInside(ctx, func() (net.Conn, error) {
		return dialFirst(ctx, []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}, port)
	})
}

// DialAddress connects to a port on the container's own address.
func (c *controller) DialAddress(ctx context.Context, port uint16) (net.Conn, error) {
	if len(c.spec.Template.GetNetworks()) == 0 { // other programs answer at the addresses of the host
		return nil, exec.ErrNoAddress
	}
	return c.dialInside(ctx, func() (net.Conn, error) {
		addresses, err := netns.DefaultSources() // published ports lead there
		if err != nil {
			return nil, fmt.Errorf("find the address of container %s: %w", c.ContainerID(), err)
		}
		if len(addresses) == 0 {
			return nil, exec.ErrNoAddress
		}
		return dialFirst(ctx, addresses, port)
	})
}

// dialInside calls dial on a thread in the container's network namespace. The socket belongs to that namespace, so it
// reaches only what the container can.
func (c *controller) dialInside(ctx context.Context, dial func() (net.Conn, error)) (conn net.Conn, err error) {
	err = c.inNetwork(ctx, func() (err error) {
		conn, err = dial()
		return err
	})
	return conn, err
}

// Listeners reads the kernel's tables of TCP sockets in the container's network namespace.
func (c *controller) Listeners(ctx context.Context) (addresses []netip.AddrPort, err error) {
	if len(c.spec.Template.GetNetworks()) == 0 { // the tables are those of the host
		return nil, exec.ErrNoAddress
	}
	err = c.inNetwork(ctx, func() error {
		listening, err := sockets.Listening("tcp")
		for _, s := range listening {
			addresses = append(addresses, s.Local)
		}
		return err
	})
	return addresses, err
}

// inNetwork calls f on a thread in the container's network namespace.
func (c *controller) inNetwork(ctx context.Context, f func() error) error {
	ns, err := c.openNetwork(ctx)
	if err != nil {
		return err
	}
	defer ns.Close()
	return netns.Do(fmt.Sprintf("/proc/self/fd/%d", ns.Fd()), f)
}

// openNetwork opens the network namespace of the container's first process. Other members of its cgroup, such as the
// process of a copy, can be in the host's network.
func (c *controller) openNetwork(ctx context.Context) (*os.File, error) {
	if c.firstPID.Load() == 0 {
		pid, err := c.firstProcess(ctx, c.spec.Task)
		if err != nil {
			return nil, err
		}
		c.firstPID.Store(pid)
	}
	pid := c.firstPID.Load()
	if ns, err := c.networkOf(pid); !errors.Is(err, exec.ErrGone) {
		return ns, err
	}
	// A program can end its main thread and continue.
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid)) // none if it has ended
	for _, entry := range threads {
		thread, _ := strconv.ParseUint(entry.Name(), 10, 32) // the kernel has written it
		if ns, err := c.networkOf(uint32(thread)); !errors.Is(err, exec.ErrGone) {
			return ns, err
		}
	}
	return nil, exec.ErrGone
}

// networkOf opens the network namespace of a thread, if that belongs to the container.
func (c *controller) networkOf(thread uint32) (*os.File, error) {
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", thread))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, exec.ErrGone
	case err != nil:
		return nil, fmt.Errorf("open the network of container %s: %w", c.ContainerID(), err)
	case !inCgroup(thread, c.spec.Task): // another process has got the id
		return nil, errors.Join(exec.ErrGone, ns.Close())
	}
	return ns, nil
}

// dialFirst connects to the first of the addresses that accepts, in the namespace of its thread. It uses no name, which Go
// would dial on other threads. The error is that of the first address.
func dialFirst(ctx context.Context, addresses []netip.Addr, port uint16) (net.Conn, error) {
	var first error
	for _, address := range addresses {
		conn, err := dialListener(ctx, netip.AddrPortFrom(address, port))
		if err == nil || lacksResources(err) {
			return conn, err
		}
		first = cmp.Or(first, err)
	}
	if errno, ok := errors.AsType[syscall.Errno](first); ok {
		first = errno
	}
	return nil, fmt.Errorf("%w to port %d: %w", exec.ErrNoConnection, port, first)
}

// dialListener connects to a local address. Without a listener, a socket can get the port itself and connect to itself.
// Such a socket closes with a reset, or it would keep the port from the program for a minute.
func dialListener(ctx context.Context, address netip.AddrPort) (net.Conn, error) {
	dialer := net.Dialer{KeepAlive: -1, Control: func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) { resetAtClose(int(fd)) })
	}}
	conn, err := dialer.DialContext(ctx, "tcp", address.String())
	if err != nil {
		return nil, err
	}
	if conn.LocalAddr().String() == address.String() {
		return nil, errors.Join(syscall.ECONNREFUSED, conn.Close())
	}
	if socket, ok := conn.(*net.TCPConn); ok {
		_ = socket.SetLinger(-1) // fails only for a closed socket
	}
	return conn, nil
}

func resetAtClose(socket int) {
	_ = syscall.SetsockoptLinger(socket, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1}) // the socket is open
}

// lacksResources reports whether the agent has no file descriptor or memory for a socket.
func lacksResources(err error) bool {
	switch errno, _ := errors.AsType[syscall.Errno](err); errno {
	case syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.ENOSPC:
		return true
	}
	return false
}
