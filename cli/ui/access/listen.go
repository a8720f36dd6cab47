package access

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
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

// checksUsers is true if the system has socketTables.
const checksUsers = runtime.GOOS == "linux"

// A Listener accepts only the connections of some users of this machine.
type Listener struct {
	net.Listener
	uids []int
}

// Listen listens at an IPv4 loopback address, and accepts only connections of the given Unix user ids. It reads the owner
// of the client's socket from /proc/net/tcp. On macOS and Windows it accepts all users, so only the Gate protects the page.
func Listen(ctx context.Context, address netip.AddrPort, uids ...int) (*Listener, error) {
	if a := address.Addr(); !a.Is4() || !a.IsLoopback() {
		return nil, fmt.Errorf("listen at %s: want an address of 127.0.0.0/8", address)
	}
	if _, err := os.Stat(socketTables[0]); checksUsers && err != nil {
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
		if uid, ok := owner(addrPort(c.RemoteAddr()), addrPort(c.LocalAddr())); ok && slices.Contains(l.uids, uid) {
			return c, nil
		}
		_ = c.Close() // nothing was sent
	}
}

// socketTables list the TCP sockets. A client can use an IPv6 socket for an IPv4 address.
var socketTables = []string{"/proc/net/tcp", "/proc/net/tcp6"}

// owner returns the user of the socket that is connected from one address to another.
func owner(from, to netip.AddrPort) (uid int, ok bool) {
	for _, path := range socketTables {
		table, err := os.Open(path)
		if err != nil {
			continue
		}
		uid, ok = ownerIn(table, from, to)
		_ = table.Close() // it was only read
		if ok {
			return uid, true
		}
	}
	return 0, false
}

// ownerIn searches a table of sockets. Only an open socket counts: the kernel shows a closed one as root's.
func ownerIn(table io.Reader, from, to netip.AddrPort) (uid int, ok bool) {
	const local, remote, status, user, inode, established = 1, 2, 3, 7, 9, "01"
	for lines := bufio.NewScanner(table); lines.Scan(); {
		f := strings.Fields(lines.Text())
		if len(f) > inode && f[status] == established && f[inode] != "0" && isAddress(f[local], from) && isAddress(f[remote], to) {
			uid, err := strconv.Atoi(f[user])
			return uid, err == nil
		}
	}
	return 0, false
}

// isAddress reports whether a field of the table is an IPv4 address, by itself or mapped to IPv6.
func isAddress(field string, a netip.AddrPort) bool {
	mapped, text := a.Addr().As16(), ""
	for word := range slices.Chunk(mapped[:], 4) {
		text += fmt.Sprintf("%08X", binary.NativeEndian.Uint32(word))
	}
	text += fmt.Sprintf(":%04X", a.Port())
	return field == text || field == text[len(text)-len("0100007F:0050"):]
}
