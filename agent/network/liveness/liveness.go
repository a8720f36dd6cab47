// Package liveness finds out which other nodes have stopped answering. It asks their routers by ARP, over the link that carries
// the packets of containers.
//
// Call [Contacts.Exchange], read the result with Silent, wait as long as Pause returns, and repeat. For a survey alone, wait as long
// as SurveyWait returns.
//
// The caller chooses the nodes to ask. Silent has a verdict within a second, with which package state takes the tasks of silent nodes
// out of service. [Contacts.Result] has a slower and more certain one for the managers. For that one, pings also show whether large packets pass.
//
// Invariants:
//   - An answer counts for the sender of its frame, which WireGuard has authenticated.
//   - A pause of this process or machine does not count as the silence of other nodes.
package liveness

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/skep-project/skep/agent/network/overlay"
)

// Contacts are the other nodes that a node asks whether they answer. The zero value has none. The methods must not be called
// concurrently.
type Contacts struct {
	socket sockets     // zero: not open
	router os.FileInfo // the namespace of socket
	reachability
	survey
	packetSizes
}

// sockets is the [Link] of a router.
type sockets struct {
	*arpSocket
	*pingSocket
}

// Exchange reads the answers and sends the next requests to the relevant and the surveyed nodes. It forgets all others, and does
// not wait. path is that of the router's namespace.
func (c *Contacts) Exchange(now time.Time, path string, self overlay.Number, relevant, surveyed map[overlay.Number]none) error {
	router, err := os.Stat(path)
	if err != nil {
		return err
	}
	if c.socket.arpSocket == nil {
		if c.socket.arpSocket, err = openARP(path, self); err != nil {
			return err
		}
		if c.socket.pingSocket, err = openPing(path); err != nil {
			c.Forget()
			return err
		}
		c.router = router
	}
	if !os.SameFile(router, c.router) { // the socket would keep the links of the former router
		return errors.New("the router is new")
	}
	return c.ExchangeOver(c.socket, now, relevant, surveyed)
}

// A Link carries requests to other nodes, and their answers. Its methods do not wait.
type Link interface {
	// Ask sends a request to a node. A lost request is not an error.
	Ask(n overlay.Number) error
	// Answers returns the nodes that have answered since the last call.
	Answers() (map[overlay.Number]none, error)
	// MTU returns the size of the largest ping.
	MTU() (int, error)
	// Ping sends a ping, and Echoes returns those that have come back since the last call, and the requests of other nodes.
	Ping(Ping)
	Echoes() ([]Ping, error)
}

// ExchangeOver is Exchange over a given link.
func (c *Contacts) ExchangeOver(link Link, now time.Time, relevant, surveyed map[overlay.Number]none) error {
	answers, err := link.Answers()
	if err != nil {
		return fmt.Errorf("read from link %s: %w", overlay.VXLANLink, err)
	}
	for _, n := range append(c.update(now, relevant, answers), c.updateSurvey(now, surveyed, answers)...) {
		if err := link.Ask(n); err != nil {
			return fmt.Errorf("send to link %s: %w", overlay.VXLANLink, err)
		}
	}
	return c.exchangePings(link, now, surveyed)
}

func (c *Contacts) exchangePings(link Link, now time.Time, surveyed map[overlay.Number]none) error {
	mtu, mtuErr := link.MTU()
	echoes, err := link.Echoes()
	if err := errors.Join(mtuErr, err); err != nil {
		return fmt.Errorf("read from link %s: %w", overlay.VXLANLink, err)
	}
	for _, p := range c.updateSizes(now, mtu, surveyed, echoes) {
		link.Ping(p)
	}
	return nil
}

// SurveyWait returns the time until the survey needs the next exchange.
func (c *Contacts) SurveyWait(now time.Time) time.Duration {
	if c.searchesSizes() {
		return SurveyPause
	}
	return c.survey.SurveyWait(now)
}

// A Result has the surveyed nodes in ascending order. A node is in neither list while its probes have no result.
type Result struct {
	// Silent includes the nodes whose path loses large packets.
	Answering, Silent []uint32
	// PassingSize is the largest size of a ping that passes all those paths, or 0 if there is none.
	PassingSize int
}

// Result returns what the survey and the pings have shown. patience is that of [survey.Survey].
func (c *Contacts) Result(patience time.Duration) (r Result) {
	answering, silent := c.Survey(patience)
	for _, n := range answering {
		switch p := c.paths[overlay.Number(n)]; { //nolint:gosec // the number of a node
		case p.passing > 0:
			silent, r.PassingSize = append(silent, n), min(cmp.Or(r.PassingSize, p.passing), p.passing)
		case p.smallAnswers == 0:
			r.Answering = append(r.Answering, n)
		}
	}
	r.Silent = slices.Sorted(slices.Values(silent))
	return r
}

// Forget closes the socket and treats all nodes as if they answered.
func (c *Contacts) Forget() {
	c.socket.arpSocket.close()
	c.socket.pingSocket.close()
	*c = Contacts{}
}

// Has reports whether a node was relevant in the last exchange.
func (c *Contacts) Has(n overlay.Number) bool { return c.nodes[n] != nil }

// HasAnswered reports whether a relevant node has answered at any time.
func (c *Contacts) HasAnswered(n overlay.Number) bool { return c.Has(n) && c.nodes[n].answered }

type none = struct{}
