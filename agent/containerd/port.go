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
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/network/netns"
)

// maxDialedAddresses limits the addresses of a network namespace that DialAddress tries. It ignores the others.
const maxDialedAddresses = 64

// Dial connects to a port on the loopback address of the container.
func (c *controller) Dial(ctx context.Context, port uint16) (net.Conn, error) {
	return c.dialInside(ctx, func() (net.Conn, error) {
		return dialFirst(ctx, []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}, port)
	})
}

// DialAddress connects to a port on an address of the container.
func (c *controller) DialAddress(ctx context.Context, port uint16) (net.Conn, error) {
	return c.dialInside(ctx, func() (net.Conn, error) {
		addresses, err := ownAddresses()
		if err != nil {
			return nil, fmt.Errorf("list the addresses of container %s: %w", c.ContainerID(), err)
		}
		return dialFirst(ctx, addresses, port)
	})
}

// dialInside calls dial on a thread in the container's network namespace. The socket belongs to that namespace, so it
// reaches only what the container can.
func (c *controller) dialInside(ctx context.Context, dial func() (net.Conn, error)) (conn net.Conn, err error) {
	ns, err := c.openNetwork(ctx)
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	err = netns.Do(fmt.Sprintf("/proc/self/fd/%d", ns.Fd()), func() (err error) {
		conn, err = dial()
		return err
	})
	return conn, err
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

// ownAddresses returns the addresses in the namespace of its thread, except loopback and link-local ones.
func ownAddresses() (addresses []netip.Addr, err error) {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil, err
	}
	for _, one := range all {
		if p, err := netip.ParsePrefix(one.String()); err == nil && p.Addr().IsGlobalUnicast() {
			addresses = append(addresses, p.Addr())
		}
	}
	return addresses[:min(len(addresses), maxDialedAddresses)], nil
}

// dialFirst connects to the first of the addresses that accepts, in the namespace of its thread. It uses no name, which Go
// would dial on other threads. The error is that of the first address.
func dialFirst(ctx context.Context, addresses []netip.Addr, port uint16) (net.Conn, error) {
	var first error
	for i, address := range addresses {
		limited, stop := shareOfTime(ctx, len(addresses)-i)
		conn, err := dialListener(limited, netip.AddrPortFrom(address, port))
		stop()
		if err == nil || lacksResources(err) {
			return conn, err
		}
		first = cmp.Or(first, err)
	}
	if errno, ok := errors.AsType[syscall.Errno](first); ok {
		first = errno
	}
	return nil, fmt.Errorf("%w to port %d: %w", exec.ErrNoConnection, port, cmp.Or(first, error(syscall.EADDRNOTAVAIL)))
}

// shareOfTime divides the time until the deadline of ctx among attempts, so that an address that drops packets leaves
// time for the others.
func shareOfTime(ctx context.Context, attempts int) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Until(deadline)/time.Duration(attempts))
}

// dialListener connects to a local address. Without a listener, a socket can get the port itself and connect to itself.
// Such a socket closes with a reset, or it would keep the port from the program for a minute.
func dialListener(ctx context.Context, address netip.AddrPort) (net.Conn, error) {
	dialer := net.Dialer{KeepAlive: -1, Control: func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) {
			resetAtClose(int(fd))
			if !address.Addr().IsLoopback() {
				stayLocal(int(fd), address.Addr())
			}
		})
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

// stayLocal keeps routers from forwarding the packets of a socket. On the addresses of a host, the port can be a published
// one, whose connections go to the tasks of another service. Those tasks must not answer for the container.
func stayLocal(socket int, to netip.Addr) {
	level, option := syscall.IPPROTO_IP, syscall.IP_TTL
	if to.Is6() {
		level, option = syscall.IPPROTO_IPV6, syscall.IPV6_UNICAST_HOPS
	}
	_ = syscall.SetsockoptInt(socket, level, option, 1) // the socket is open, and has this family
}

// lacksResources reports whether the agent has no file descriptor or memory for a socket.
func lacksResources(err error) bool {
	switch errno, _ := errors.AsType[syscall.Errno](err); errno {
	case syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.ENOSPC:
		return true
	}
	return false
}
