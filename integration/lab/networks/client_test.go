//go:build lab

package networks

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/wait"
)

// pause is the time between two requests of a client.
const pause = 10 * time.Millisecond

// A client connects to a server again and again.
type client struct {
	from           place
	address, query string
	stop           func()

	mu      sync.Mutex // guards the fields below
	answers []string   // since the last call of take
	faults  []string
}

// startClient starts a client that asks until it is stopped or the test ends.
func (s *swarm) startClient(from place, address, query string) *client {
	c := &client{from: from, address: address, query: query}
	ctx, stop := context.WithCancel(s.Ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			c.ask()
			wait.Sleep(ctx, pause)
		}
	})
	c.stop = func() { stop(); running.Wait() }
	s.Cleanup(c.stop)
	return c
}

func (c *client) ask() {
	began := time.Now()
	answer, err := c.from.ask(c.address, c.query)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.faults = append(c.faults, fmt.Sprintf("%s, after %v: %v", began.Format(time.StampMilli), time.Since(began).Round(time.Millisecond), err))
		return
	}
	c.answers = append(c.answers, answer)
}

// open opens further connections. The returned function sends a request on each, which must get an answer.
func (c *client) open(s *swarm, count int) (finish func()) {
	s.Helper()
	var all []net.Conn
	for range count {
		conn, err := c.from.dial(net.Dialer{}, c.address)
		if err != nil {
			s.Fatalf("connect to %s: %v", c.address, err)
		}
		s.Cleanup(func() { conn.Close() })
		all = append(all, conn)
	}
	return func() {
		s.Helper()
		for _, conn := range all {
			if _, err := request(conn, c.query); err != nil {
				s.Errorf("a connection to %s that was open: %v", c.address, err)
			}
		}
	}
}

// take waits until the client has count further answers. It returns all answers and faults since the last
// call.
func (c *client) take(s *swarm, count int) (answers, faults []string) {
	s.Helper()
	c.mu.Lock()
	count += len(c.answers)
	c.mu.Unlock()
	err := cluster.Until(s.Ctx, waitLimit, func(context.Context) error {
		c.mu.Lock()
		defer c.mu.Unlock()
		if len(c.answers) < count {
			return fmt.Errorf("%d answers, want %d; %d faults, the last: %v", len(c.answers), count, len(c.faults), c.faults[max(0, len(c.faults)-1):])
		}
		answers, faults, c.answers, c.faults = c.answers, c.faults, nil, nil
		return nil
	})
	if err != nil {
		s.Fatalf("client of %s: %v", c.address, err)
	}
	return answers, faults
}

// works waits for count further answers, and checks that the client has lost no request since the last
// call. It returns all answers since then.
func (c *client) works(s *swarm, count int) []string {
	s.Helper()
	answers, faults := c.take(s, count)
	if n := len(faults); n > 0 {
		s.Errorf("client of %s: lost %d of %d requests, the first and the last ones:\n%s\n%s", c.address, n, n+len(answers),
			strings.Join(faults[:min(n, 5)], "\n"), strings.Join(faults[max(0, n-5):], "\n"))
	}
	return answers
}

// worksWithAll also checks that each of the tasks 1 to 3 of a service answers. Each answer comes from
// a random task: one of three gives none of 60 answers once in ten billion times.
func (c *client) worksWithAll(s *swarm, service string) {
	s.Helper()
	c.works(s, 1) // answers of tasks that the update has replaced
	answers := c.works(s, 60)
	for slot := 1; slot <= 3; slot++ {
		name := fmt.Sprintf("%s-%d ", service, slot)
		if !slices.ContainsFunc(answers, func(a string) bool { return strings.HasPrefix(a, name) }) {
			s.Errorf("%sgave none of %d answers", name, len(answers))
		}
	}
}

// recovers waits until the client gets answers without a fault again, and returns how many requests it
// has lost since the last call.
func (c *client) recovers(s *swarm) (lost int) {
	s.Helper()
	for {
		_, faults := c.take(s, 10)
		if len(faults) == 0 {
			return lost
		}
		lost += len(faults)
	}
}
