package access

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"

	"github.com/skep-project/skep/internal/sockets"
)

// RandomAddress returns an address of 127.0.0.0/8 with port 0. No other program uses it, so none gets the cookie.
// On macOS it returns 127.0.0.1, the only such address that a program can use there.
func RandomAddress() netip.AddrPort {
	if runtime.GOOS == "darwin" {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), 0)
	}
	var b [3]byte
	_, _ = rand.Read(b[:]) // never returns an error
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 1 + b[0]%254, b[1], 1 + b[2]%254}), 0)
}

// checksUsers is true if the system has the tables that package sockets reads.
const checksUsers = runtime.GOOS == "linux"

// A Listener accepts only the connections of some users of this machine.
type Listener struct {
	net.Listener
	uids []int
}

// Listen listens at an IPv4 loopback address, and accepts only connections of the given Unix user ids. It reads the owner
// of the client's socket from /proc. On macOS and Windows it accepts all users, so only the Gate protects the page.
func Listen(ctx context.Context, address netip.AddrPort, uids ...int) (*Listener, error) {
	if a := address.Addr(); !a.Is4() || !a.IsLoopback() {
		return nil, fmt.Errorf("listen at %s: want an address of 127.0.0.0/8", address)
	}
	if _, err := os.Stat(sockets.Dir); checksUsers && err != nil {
		return nil, fmt.Errorf("listen at %s: the users of connections are unknown: %w", address, err)
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp4", address.String())
	if err != nil {
		return nil, err
	}
	return &Listener{Listener: l, uids: uids}, nil
}

// AddrPort returns the address of the listener.
func (l *Listener) AddrPort() netip.AddrPort { return addrPort(l.Addr()) }

func addrPort(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr)
	return netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap(), tcp.AddrPort().Port())
}

// Accept implements [net.Listener]. It closes the connections of other users.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil || !checksUsers {
			return c, err
		}
		if uid, ok := sockets.Owner(addrPort(c.RemoteAddr()), addrPort(c.LocalAddr())); ok && slices.Contains(l.uids, uid) {
			return c, nil
		}
		_ = c.Close() // nothing was sent
	}
}
