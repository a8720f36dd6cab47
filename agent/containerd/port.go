package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strconv"
	"syscall"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/network/netns"
)

// Dial connects to a port of the container. The socket belongs to the container's network namespace, so it reaches
// only what the container can.
func (c *controller) Dial(ctx context.Context, port uint16) (conn net.Conn, err error) {
	ns, err := c.openNetwork(ctx)
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	err = netns.Do(fmt.Sprintf("/proc/self/fd/%d", ns.Fd()), func() (err error) {
		conn, err = dialLoopback(ctx, port)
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

// dialLoopback connects in the namespace of its thread. It uses no name, which Go would dial on other threads.
func dialLoopback(ctx context.Context, port uint16) (net.Conn, error) {
	conn, err4 := dialListener(ctx, fmt.Sprintf("127.0.0.1:%d", port))
	if err4 == nil || lacksResources(err4) {
		return conn, err4
	}
	conn, err6 := dialListener(ctx, fmt.Sprintf("[::1]:%d", port))
	if err6 == nil || lacksResources(err6) {
		return conn, err6
	}
	if errno, ok := errors.AsType[syscall.Errno](err4); ok {
		err4 = errno
	}
	return nil, fmt.Errorf("%w to port %d: %w", exec.ErrNoConnection, port, err4)
}

// dialListener connects to a loopback address. Without a listener, a socket can get the port itself and connect to itself.
// Such a socket closes with a reset, or it would keep the port from the program for a minute.
func dialListener(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{KeepAlive: -1, Control: resetAtClose}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if conn.LocalAddr().String() == address {
		return nil, errors.Join(syscall.ECONNREFUSED, conn.Close())
	}
	if socket, ok := conn.(*net.TCPConn); ok {
		_ = socket.SetLinger(-1) // fails only for a closed socket
	}
	return conn, nil
}

func resetAtClose(_, _ string, socket syscall.RawConn) error {
	return socket.Control(func(fd uintptr) {
		_ = syscall.SetsockoptLinger(int(fd), syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1}) // the socket is open
	})
}

// lacksResources reports whether the agent has no file descriptor or memory for a socket.
func lacksResources(err error) bool {
	switch errno, _ := errors.AsType[syscall.Errno](err); errno {
	case syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.ENOSPC:
		return true
	}
	return false
}
