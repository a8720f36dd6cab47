//go:build lab

package production

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// requestPause is the time between two requests of a kind, whether or not the first has ended.
	requestPause = 250 * time.Millisecond
	// requestLimit is the time after which a request has failed. The client repeats none.
	requestLimit = 2 * time.Second
)

// A kind is a sort of request.
type kind string

const (
	pages  kind = "page"  // needs the address, the proxy and the application
	orders kind = "order" // writes a row, and reads it through a second connection
)

var errNotFound = errors.New("the row is missing")

// A span is the time between two moments.
type span struct{ from, to time.Time }

func (s span) overlaps(other span) bool { return !s.from.After(other.to) && !other.from.After(s.to) }

// A request is one that has ended.
type request struct {
	span
	kind kind
	err  error
}

// A client calls the application from the desk, with a new connection for each request.
type client struct {
	http   *http.Client
	lastID int

	mu        sync.Mutex           // guards the fields below
	requests  []request            // of the present fault, in the order of their ends
	confirmed map[string]time.Time // when the application has confirmed each row
}

func (s *swarm) newClient() *client {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.on(desk, "cat /tmp/root.crt")))
	namespace, address := s.Hosts[desk].MachinePath("/proc/1/ns/net"), s.address()+":443"
	return &client{confirmed: map[string]time.Time{}, http: &http.Client{Timeout: requestLimit, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, TLSHandshakeTimeout: requestLimit, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (c net.Conn, err error) {
			err = lab.Within(namespace, func() error {
				c, err = (&net.Dialer{Timeout: requestLimit}).DialContext(ctx, network, address)
				return err
			})
			return c, err
		},
	}}}
}

// An answer is the body of a response, with the serial number of the server's certificate.
type answer struct{ body, serial string }

// call returns an error unless the response has the status 200.
func (c *client) call(method, path string) (answer, error) {
	req, err := http.NewRequest(method, "https://shop.example.com"+path, nil)
	if err != nil {
		return answer{}, err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return answer{}, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	a := answer{strings.TrimSpace(string(body)), resp.TLS.PeerCertificates[0].SerialNumber.String()}
	if a.body == "no such order" {
		err = errNotFound
	} else if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, a.body)
	}
	return a, err
}

func (c *client) getPage() error {
	_, err := c.call(http.MethodGet, "/")
	return err
}

func (c *client) order(id string) error {
	if _, err := c.call(http.MethodPut, "/orders/"+id); err != nil {
		return err
	}
	c.mu.Lock()
	c.confirmed[id] = time.Now()
	c.mu.Unlock()
	_, err := c.call(http.MethodGet, "/orders/"+id)
	return err
}

// during sends requests while f runs, and returns when all have ended.
func (c *client) during(ctx context.Context, f func()) {
	c.requests = nil
	ctx, stop := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	all.Go(func() {
		for wait.Sleep(ctx, requestPause) {
			c.lastID++
			id := strconv.Itoa(c.lastID)
			all.Go(func() { c.record(pages, c.getPage) })
			all.Go(func() { c.record(orders, func() error { return c.order(id) }) })
		}
	})
	f()
}

func (c *client) record(k kind, send func() error) {
	began, err := time.Now(), send()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests = append(c.requests, request{span{began, time.Now()}, k, err})
}

// steadySince returns an error unless a series of orders has begun after a time, and the last ones have all succeeded.
func (c *client) steadySince(t time.Time) error {
	const series = 3 * int(requestLimit/requestPause) / 2 // longer than a request, so that none from before it is still open
	c.mu.Lock()
	defer c.mu.Unlock()
	passed, last := 0, errors.New("too few orders")
	for _, r := range c.requests {
		if r.err != nil {
			passed, last = 0, r.err
		} else if r.kind == orders && r.from.After(t) {
			passed++
		}
	}
	if passed < series {
		return last
	}
	return nil
}

// pagesArriveSince returns an error unless a series of pages has arrived that began after a time and after each failed page.
func (c *client) pagesArriveSince(t time.Time) error {
	const series = int(requestLimit / requestPause)
	c.mu.Lock()
	defer c.mu.Unlock()
	last := errors.New("too few pages")
	for _, r := range c.requests {
		if r.kind == pages && r.err != nil && r.from.After(t) {
			t, last = r.from, r.err
		}
	}
	arrived := 0
	for _, r := range c.requests {
		if r.kind == pages && r.from.After(t) {
			arrived++
		}
	}
	if arrived < series {
		return last
	}
	return nil
}

// lastFailure returns when the last failed request has ended, or zero.
func (c *client) lastFailure() (at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.requests {
		if r.err != nil {
			at = r.to
		}
	}
	return at
}

// takeLost returns when each missing row was confirmed, and forgets these rows. No request may be open.
func (c *client) takeLost() (lost []time.Time, err error) {
	a, err := c.call(http.MethodGet, "/orders")
	if err != nil {
		return nil, err
	}
	stored := " " + a.body + " "
	for id, at := range c.confirmed {
		if !strings.Contains(stored, " "+id+" ") {
			lost = append(lost, at)
			delete(c.confirmed, id)
		}
	}
	return lost, nil
}

// count returns the numbers of the requests of a kind, and the longest time without a successful one.
func (c *client) count(k kind) (sent, failed int, gap time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.requests[0].to
	for _, r := range c.requests {
		if r.kind != k {
			continue
		}
		sent, gap = sent+1, max(gap, r.to.Sub(last))
		if r.err == nil {
			last = r.to
		} else {
			failed++
		}
	}
	return sent, failed, gap
}

// figures returns the result of count as two cells of the table.
func (c *client) figures(k kind) string {
	sent, failed, gap := c.count(k)
	return fmt.Sprintf("%d of %d\t%.1f s", failed, sent, gap.Seconds())
}
