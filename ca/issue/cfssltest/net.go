package cfssltest

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// A Net is an in-memory network that works in virtual time. The zero value is ready to
// use.
type Net struct {
	mu    sync.Mutex // guards ports
	ports map[string]*port
}

type port struct {
	address  string
	incoming chan net.Conn
	once     sync.Once
	closed   chan struct{}
}

// Listen opens a port. address is host:port.
func (n *Net) Listen(address string) net.Listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ports == nil {
		n.ports = make(map[string]*port)
	}
	p := &port{address: address, incoming: make(chan net.Conn), closed: make(chan struct{})}
	n.ports[address] = p
	return p
}

// Dial connects to a port. It returns an error if the port is not open.
func (n *Net) Dial(ctx context.Context, address string) (net.Conn, error) {
	n.mu.Lock()
	p := n.ports[address]
	n.mu.Unlock()
	if p == nil {
		return nil, fmt.Errorf("connect %s: connection refused", address)
	}
	here, there := connect(address)
	select {
	case p.incoming <- there:
		return here, nil
	case <-p.closed:
		return nil, fmt.Errorf("connect %s: connection refused", address)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *port) Accept() (net.Conn, error) {
	select {
	case c := <-p.incoming:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *port) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *port) Addr() net.Addr { return memoryAddr(p.address) }

type memoryAddr string

func (memoryAddr) Network() string  { return "memory" }
func (a memoryAddr) String() string { return string(a) }

// A pipe carries bytes in one direction. Its buffer is unbounded, so writes never block.
type pipe struct {
	mu       sync.Mutex // guards the fields below
	buf      []byte
	closed   bool
	deadline time.Time // the reader's deadline
	// changed is closed and replaced when a field above changes.
	changed chan struct{}
}

func newPipe() *pipe { return &pipe{changed: make(chan struct{})} }

func (p *pipe) change(do func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	do()
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *pipe) read(b []byte) (int, error) {
	for {
		p.mu.Lock()
		n, closed, until, changed := copy(b, p.buf), p.closed, p.deadline, p.changed
		p.buf = p.buf[n:]
		p.mu.Unlock()
		switch {
		case n > 0 || len(b) == 0:
			return n, nil
		case closed:
			return 0, io.EOF
		case !until.IsZero() && !time.Now().Before(until):
			return 0, os.ErrDeadlineExceeded
		}
		var late <-chan time.Time
		if !until.IsZero() {
			late = time.After(time.Until(until))
		}
		select {
		case <-changed:
		case <-late:
		}
	}
}

// A conn is one end of a connection, which consists of two ways.
type conn struct {
	address memoryAddr
	in, out *pipe
}

func connect(address string) (here, there net.Conn) {
	a, b := newPipe(), newPipe()
	return &conn{memoryAddr(address), a, b}, &conn{memoryAddr(address), b, a}
}

func (c *conn) Read(b []byte) (int, error) { return c.in.read(b) }

func (c *conn) Write(b []byte) (n int, err error) {
	c.out.change(func() {
		if c.out.closed {
			err = net.ErrClosed
			return
		}
		c.out.buf, n = append(c.out.buf, b...), len(b)
	})
	return n, err
}

func (c *conn) Close() error {
	c.in.change(func() { c.in.closed = true })
	c.out.change(func() { c.out.closed = true })
	return nil
}

func (c *conn) LocalAddr() net.Addr              { return c.address }
func (c *conn) RemoteAddr() net.Addr             { return c.address }
func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil } // writes never block
func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.change(func() { c.in.deadline = t })
	return nil
}
