// Package tcpend wraps the socket at each end of a forwarded TCP connection.
//
// The callers carry the bytes between the two ends.
//
// Invariant: a cut never looks like the end of the data. The peer gets a reset unless CloseWrite was called, also if this
// process is killed, and Read returns io.EOF only if the peer has closed.
package tcpend

import (
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
)

// A Conn is one end. Its methods are safe for concurrent use.
type Conn struct {
	socket *net.TCPConn

	writing  sync.Mutex // guards writeErr; held during a write, so that Read can wait for its result
	writeErr error
}

// New takes over a TCP connection. It closes the connection if it returns an error.
func New(conn net.Conn) (*Conn, error) {
	socket, ok := conn.(*net.TCPConn)
	if !ok {
		conn.Close()
		return nil, fmt.Errorf("forward a connection of type %T: want TCP", conn)
	}
	if err := socket.SetLinger(0); err != nil {
		conn.Close()
		return nil, err
	}
	return &Conn{socket: socket}, nil
}

// Read also returns a reset that Write has seen. Linux reports one only once, and then reports the end of the data.
func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.socket.Read(p)
	if !errors.Is(err, io.EOF) || hasPeer(c.socket, syscall.Getpeername) {
		return n, err
	}
	c.writing.Lock() // no write waits on a socket without a peer
	defer c.writing.Unlock()
	if c.writeErr != nil {
		return n, c.writeErr
	}
	return n, io.EOF
}

// Write waits while the peer does not read.
func (c *Conn) Write(p []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	n, err := c.socket.Write(p)
	if err != nil && !errors.Is(err, syscall.EPIPE) { // EPIPE: the peer had closed before its reset
		c.writeErr = err
	}
	return n, err
}

// CloseWrite marks the written data as complete. The kernel then delivers it also after Close.
func (c *Conn) CloseWrite() error {
	_ = c.socket.SetLinger(-1) // fails only if the connection is gone, as the next call does
	return c.socket.CloseWrite()
}

// Close releases the socket and interrupts Read and Write. It may be repeated.
func (c *Conn) Close() { _ = c.socket.Close() }

// hasPeer reports whether a socket is open in at least one direction. The type of a handle differs between systems.
func hasPeer[H ~int | ~uintptr](socket *net.TCPConn, peerOf func(H) (syscall.Sockaddr, error)) bool {
	raw, err := socket.SyscallConn()
	if err != nil || raw.Control(func(fd uintptr) { _, err = peerOf(H(fd)) }) != nil {
		return false
	}
	return err == nil
}
