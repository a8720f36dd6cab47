package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// requestInterval is the time between the starts of two requests of a steadyClient. answerLimit is the time after which
	// one has failed.
	requestInterval = 20 * time.Millisecond
	answerLimit     = 5 * time.Second
)

// A steadyClient sends HTTP requests at a fixed rate to its addresses in turn. Each has a new connection, and none is repeated.
type steadyClient struct {
	routing   sync.RWMutex // guards addresses; each request holds it for reading
	addresses []string

	mu         sync.Mutex // guards the fields below
	lastAnswer time.Time
	outage
}

// An outage is what a client has noticed of some work.
type outage struct {
	failed int
	// gap is the longest time without an answer. It lasts until the end of the work if the service stays down.
	gap time.Duration
}

// during sends requests while work runs.
func (c *steadyClient) during(ctx context.Context, work func() error) (outage, error) {
	c.lastAnswer = time.Now()
	ended := make(chan error, 1)
	go func() { ended <- work() }()
	tick := time.NewTicker(requestInterval)
	defer tick.Stop()
	var requests sync.WaitGroup
	for n := 0; ; n++ {
		select {
		case <-tick.C:
			requests.Go(func() { c.send(ctx, n) })
		case err := <-ended:
			end := time.Now()
			requests.Wait()
			c.gap = max(c.gap, end.Sub(c.lastAnswer))
			return c.outage, err
		}
	}
}

func (c *steadyClient) send(ctx context.Context, n int) {
	c.routing.RLock()
	defer c.routing.RUnlock()
	err := getPage(ctx, c.addresses[n%len(c.addresses)])
	c.record(time.Now(), err)
}

// record counts the result of a request that has ended at the given time.
func (c *steadyClient) record(at time.Time, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err != nil:
		if c.failed++; c.failed == 1 {
			progress("  the first failed request: %v", err)
		}
	case at.After(c.lastAnswer):
		c.gap, c.lastAnswer = max(c.gap, at.Sub(c.lastAnswer)), at
	}
}

// avoid returns when no request uses the address any more. The client uses it again after a call of restore.
func (c *steadyClient) avoid(address string) (restore func()) {
	c.routing.Lock()
	defer c.routing.Unlock()
	c.addresses = slices.DeleteFunc(c.addresses, func(a string) bool { return a == address })
	return func() {
		c.routing.Lock()
		defer c.routing.Unlock()
		c.addresses = append(c.addresses, address)
	}
}

// pageClient uses no proxy that the machine may have.
var pageClient = &http.Client{Timeout: answerLimit, Transport: &http.Transport{DisableKeepAlives: true}}

func getPage(ctx context.Context, address string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/", nil)
	if err != nil {
		return err
	}
	resp, err := pageClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", req.URL, resp.Status)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}
