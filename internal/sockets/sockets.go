// Package sockets reads Linux's tables of TCP and UDP sockets: which ports have a listener, and
// which user has opened a connection. It reads the network namespace of the calling thread.
//
// A table can have a line for each of a million connections, so the functions stop as soon as
// they have their answer. The library procfs would read all lines.
package sockets

import (
	"bufio"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// Dir is the directory of the tables.
const Dir = "/proc/thread-self/net"

// families has the suffixes of the tables for IPv4 and IPv6.
var families = []string{"", "6"}

// The states of a socket, from linux/net/tcp_states.h. A UDP socket without a peer has the state closed.
const established, closed, listening = "01", "07", "0A"

// A Socket is a line of a table.
type Socket struct {
	// Local and Remote have IPv4 addresses also for an IPv6 socket that uses IPv4.
	Local, Remote netip.AddrPort
	// Inode is the number in the link "socket:[INODE]" of each process that has the socket.
	Inode string
	state string
	uid   int
}

// Listening returns the sockets that can get connections or packets of any client. protocol is "tcp" or "udp".
func Listening(protocol string) (all []Socket, err error) {
	for _, family := range families {
		table, err := os.Open(Dir + "/" + protocol + family)
		if err == nil {
			all, err = appendListening(all, table, protocol)
			_ = table.Close() // it was only read
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // IPv6 can be off
			return nil, fmt.Errorf("list %s ports: %w", strings.ToUpper(protocol), err)
		}
	}
	return all, nil
}

// appendListening stops at the first TCP connection, because the kernel lists the listeners first.
func appendListening(all []Socket, table io.Reader, protocol string) ([]Socket, error) {
	want := listening
	if protocol == "udp" {
		want = closed
	}
	err := read(table, func(s Socket) bool {
		if s.state == want {
			all = append(all, s)
		}
		return s.state == want || protocol == "udp"
	})
	return all, err
}

// Owner returns the user of the TCP socket that is connected from one address to another.
// ok is false if there is no such socket, or if the tables cannot be read.
func Owner(from, to netip.AddrPort) (uid int, ok bool) {
	for _, family := range families {
		table, err := os.Open(Dir + "/tcp" + family)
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

// ownerIn searches one table. Only an open socket counts: the kernel shows a closed one as root's.
func ownerIn(table io.Reader, from, to netip.AddrPort) (uid int, ok bool) {
	_ = read(table, func(s Socket) bool { // after an error, the socket is not found
		isOpen := s.state == established && s.Inode != "0"
		if isOpen && s.Local == from && s.Remote == to {
			uid, ok = s.uid, true
		}
		return !ok
	})
	return uid, ok
}

// read calls more for each socket of a table, until more returns false. It skips all other lines, such as the heading.
func read(table io.Reader, more func(Socket) bool) error {
	const local, remote, state, user, inode = 1, 2, 3, 7, 9
	lines := bufio.NewScanner(table)
	for lines.Scan() {
		f := strings.Fields(lines.Text())
		if len(f) <= inode {
			continue
		}
		uid, err := strconv.Atoi(f[user])
		if err == nil && !more(Socket{Local: address(f[local]), Remote: address(f[remote]), Inode: f[inode], state: f[state], uid: uid}) {
			break
		}
	}
	return lines.Err()
}

// address converts a field such as "0100007F:0050". The IP address consists of hexadecimal numbers of 32 bits, which the
// kernel reads in the byte order of the CPU. The result is not valid if the field is no address.
func address(field string) netip.AddrPort {
	ipText, portText, _ := strings.Cut(field, ":")
	b, ipErr := hex.DecodeString(ipText)
	port, portErr := strconv.ParseUint(portText, 16, 16)
	if ipErr != nil || portErr != nil || len(b)%4 != 0 {
		return netip.AddrPort{}
	}
	for word := range slices.Chunk(b, 4) {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	ip, _ := netip.AddrFromSlice(b)
	return netip.AddrPortFrom(ip.Unmap(), uint16(port))
}
