package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

// slowAnswer is the time from which a request counts as trouble. It is just below the second after which TCP repeats a SYN.
const slowAnswer = 900 * time.Millisecond

// answerAs answers each byte with the index of the replica's host, until ctx ends.
func answerAs(ctx context.Context, l net.Listener, host byte) {
	var conns sync.WaitGroup
	defer conns.Wait()
	context.AfterFunc(ctx, func() { _ = l.Close() })
	for c, err := l.Accept(); err == nil; c, err = l.Accept() {
		conns.Go(func() {
			defer c.Close()
			defer context.AfterFunc(ctx, func() { _ = c.Close() })()
			for {
				if _, err := c.Read([]byte{0}); err != nil {
					return
				}
				_, _ = c.Write([]byte{host}) // the client reports a failure
			}
		})
	}
}

// askHost sends one request, and returns the index of the host that answers.
func askHost(c net.Conn) (int, error) {
	b := []byte{0}
	_, err := c.Write(b)
	if err == nil {
		_, err = c.Read(b)
	}
	return int(b[0]), err
}

// A route is one way of a client to the replicas.
type route struct {
	name       string
	namespace  string // file of the client's network namespace
	host, port string
}

func (r route) isFloating() bool   { return strings.HasPrefix(r.name, byFloating) }
func (r route) isKeepalived() bool { return strings.HasPrefix(r.name, byKeepalived) }

// connect opens a connection and sends its first request. It resolves a name each time, and tries only the first address.
func (r route) connect(ctx context.Context) (c net.Conn, host int, err error) {
	deadline := time.Now().Add(answerLimit)
	if err := lab.Within(r.namespace, func() error {
		address, err := firstAddress(ctx, r.host)
		if err == nil {
			c, err = (&net.Dialer{Deadline: deadline}).DialContext(ctx, "tcp", net.JoinHostPort(address, r.port))
		}
		return err
	}); err != nil {
		return nil, 0, err
	}
	_ = c.SetDeadline(deadline) // fails only after Close
	if host, err = askHost(c); err != nil {
		return nil, 0, errors.Join(err, c.Close())
	}
	return c, host, nil
}

// firstAddress asks the name server of a container. Unlike a net.Resolver, it stays on the thread that is in the namespace.
func firstAddress(ctx context.Context, host string) (string, error) {
	if net.ParseIP(host) != nil {
		return host, nil
	}
	reply, _, err := (&dns.Client{Timeout: answerLimit}).ExchangeContext(ctx, new(dns.Msg).SetQuestion(host+".", dns.TypeA), "127.0.0.11:53")
	if err != nil {
		return "", err
	}
	for _, record := range reply.Answer {
		if a, ok := record.(*dns.A); ok {
			return a.A.String(), nil
		}
	}
	return "", fmt.Errorf("resolve %s: no address (%s)", host, dns.RcodeToString[reply.Rcode])
}

// connectTo opens connections until one reaches the given host.
func (r route) connectTo(ctx context.Context, want int) (c net.Conn, err error) {
	err = poll(ctx, electionLimit, requestInterval, func(ctx context.Context) (err error) {
		var got int
		if c, got, err = r.connect(ctx); err == nil && got != want {
			return errors.Join(fmt.Errorf("connect by %s: host %d answers, want %d", r.name, got, want), c.Close())
		}
		return err
	})
	return c, err
}

// A trouble lists the requests on new connections that failed or were slow.
type trouble []badRequest

type badRequest struct {
	began time.Time
	err   error // nil for a slow one
}

func (t *trouble) add(began time.Time, took time.Duration, err error) {
	if err != nil || took >= slowAnswer {
		*t = append(*t, badRequest{began, err})
	}
}

// since returns the time from a fault to the start of the last request, or 0.
func (t trouble) since(fault time.Time) (d time.Duration) {
	for _, r := range t {
		d = max(d, r.began.Sub(fault))
	}
	return d
}

// openAt counts the requests that were open when an address moved. An earlier request was already in trouble before the move.
func (t trouble) openAt(move time.Time) (n int) {
	const margin = 50 * time.Millisecond // for a request, the announcement, and the kernel's report to this process
	for _, r := range t {
		if r.began.Sub(move).Abs() <= margin {
			n++
		}
	}
	return n
}

func (t trouble) String() string {
	failed := slices.DeleteFunc(slices.Clone(t), func(r badRequest) bool { return r.err == nil })
	if len(failed) == 0 {
		return fmt.Sprintf("%d slow", len(t))
	}
	return fmt.Sprintf("%d slow, %d failed; first error: %v", len(t)-len(failed), len(failed), failed[0].err)
}

// sendUntil sends requests on new connections at a fixed rate until end closes, and waits for their results.
func (r route) sendUntil(ctx context.Context, end <-chan struct{}) (t trouble) {
	var mu sync.Mutex // guards t
	var requests sync.WaitGroup
	for tick := time.Tick(requestInterval); ; {
		select {
		case <-end:
			requests.Wait()
			return t
		case <-tick:
		}
		requests.Go(func() {
			began := time.Now()
			c, _, err := r.connect(ctx)
			if err == nil {
				err = c.Close()
			}
			mu.Lock()
			defer mu.Unlock()
			t.add(began, time.Since(began), err)
		})
	}
}

// A busyConn is an open connection to the replica on one host.
type busyConn struct {
	net.Conn
	route string
	host  int
	// keepBusy sets the fields below. Without a reset, ended is the end of the observation.
	answered, ended time.Time
	reset           atomic.Bool
}

// keepBusy sends requests without a timeout, until the connection fails or ctx ends.
func (c *busyConn) keepBusy(ctx context.Context) {
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	for err := c.SetDeadline(time.Time{}); err == nil && wait.Sleep(ctx, requestInterval); {
		if _, err = askHost(c); err == nil {
			c.answered = time.Now()
		}
	}
	c.ended = time.Now()
	c.reset.Store(ctx.Err() == nil)
}
