// Package liveness finds out which other nodes have stopped answering. It asks their routers by ARP, over the link that carries
// the packets of containers.
//
// Call [Contacts.Exchange], read the result with Silent, wait as long as Pause returns, and repeat. For a survey alone, wait as long
// as SurveyWait returns.
//
// The caller chooses the nodes to ask. Silent has a verdict within a second, with which package state takes the tasks of silent nodes
// out of service. Survey has a slower and more certain one for the managers.
//
// Invariants:
//   - An answer counts for the sender of its frame, which WireGuard has authenticated.
//   - A pause of this process or machine does not count as the silence of other nodes.
package liveness

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/skep-project/skep/agent/network/overlay"
)

// Contacts are the other nodes that a node asks whether they answer. The zero value has none. The methods must not be called
// concurrently.
type Contacts struct {
	socket *arpSocket  // nil: not open
	router os.FileInfo // the namespace of socket
	reachability
	survey
}

// Exchange reads the answers and sends the next requests to the relevant and the surveyed nodes. It forgets all others, and does
// not wait. path is that of the router's namespace.
func (c *Contacts) Exchange(now time.Time, path string, self overlay.Number, relevant, surveyed map[overlay.Number]none) error {
	router, err := os.Stat(path)
	if err != nil {
		return err
	}
	if c.socket == nil {
		if c.socket, err = openARP(path, self); err != nil {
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
	return nil
}

// Forget closes the socket and treats all nodes as if they answered.
func (c *Contacts) Forget() {
	c.socket.close()
	*c = Contacts{}
}

// Has reports whether a node was relevant in the last exchange.
func (c *Contacts) Has(n overlay.Number) bool { return c.nodes[n] != nil }

type none = struct{}
