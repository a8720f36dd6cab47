package floating

import (
	"bytes"
	"net"
	"slices"
	"time"
)

const (
	// round is the time between two requests. After a round without an answer, a candidate sends burst requests in each retryPause.
	round      = 250 * time.Millisecond
	retryPause = round / 10
	burst      = 2
	// vacantAfter is the number of requests without an answer after which the first candidate takes an address, and perRank what each
	// further one adds. With 30 % loss in both directions, 21 requests in a row fail less than once in a million.
	vacantAfter, perRank = 21, 4
	// isolatedRanks is added to the rank of an isolated node. It outweighs the other ranks and the offset between the nodes' rounds.
	isolatedRanks = 12
	// announcements is the number of rounds in which a new holder announces the address. It repeats that at each renewal.
	announcements = 4
	renewalRounds = 20
	// A holder that may just have missed the answers of the real one yields first: for isolationRounds after its isolation, and for
	// blindRounds if it has never had an answer. A switch with STP blocks a new link for up to 50 s.
	isolationRounds, blindRounds = 40, 240
)

// A holder yields when a rival has answered in this number of rounds. If two nodes yield at once, their ranks decide.
// The highest limit is for a machine that never yields.
const yieldInDoubt, yieldToLower, yieldToHigher = 1, 4, 12

// A claim decides when a candidate takes and releases an address. It counts requests and rounds, not time, so an overloaded node
// is late but not wrong. The zero value is ready to use.
type claim struct {
	unanswered  int  // requests since the last answer
	unannounced int  // announcements still to send
	renewIn     int  // rounds
	contested   int  // rounds in which a rival has answered
	isolated    int  // the rest of isolationRounds
	blind       int  // the rest of blindRounds
	answered    bool // another machine has had the address since the link came up
}

// An observation is the input of a step.
type observation struct {
	rank                   int
	held, served, isolated bool
	own                    net.HardwareAddr
	// answers has the other machines that have had the address since the last step.
	answers []net.HardwareAddr
}

// An action is the result of a step.
type action struct {
	hold, announce bool   // hold adds or renews the address
	release        string // the reason; empty: no release
	requests       int
	pause          time.Duration
}

func (c *claim) step(o observation) action {
	newlyIsolated := o.isolated && c.isolated == 0
	if c.isolated = max(0, c.isolated-1); o.isolated {
		c.isolated, o.rank = isolationRounds, o.rank+isolatedRanks
	}
	c.blind, c.answered = max(0, c.blind-1), c.answered || len(o.answers) > 0
	switch {
	case !o.held:
		return c.standBy(o)
	case newlyIsolated:
		return c.release("this node reaches no other one")
	case len(o.answers) > 0:
		return c.contest(o)
	}
	return c.hold(o)
}

func (o observation) vacantAfter() int { return vacantAfter + (o.rank-1)*perRank }

func (c *claim) standBy(o observation) action {
	switch {
	case len(o.answers) > 0, !o.served, c.unanswered == 0:
		c.unanswered = 1
		return action{requests: 1, pause: round}
	case c.unanswered < o.vacantAfter():
		c.unanswered += burst
		return action{requests: burst, pause: retryPause}
	}
	c.unannounced, c.renewIn, c.contested, c.blind = announcements, 0, 0, 0
	if !c.answered {
		c.blind = blindRounds
	}
	return c.hold(o)
}

// hold is a round of the only holder. Its request finds a rival.
func (c *claim) hold(o observation) action {
	c.unanswered = o.vacantAfter() // so the node adds the address again at once if another program deletes it
	a := action{hold: c.renewIn == 0, announce: c.renewIn == 0 || c.unannounced > 0, requests: 1, pause: round}
	if a.hold {
		c.renewIn = renewalRounds
	}
	c.renewIn--
	if c.unannounced = max(0, c.unannounced-1); c.unannounced == 0 {
		c.contested = 0
	}
	return a
}

// contest is a round of a holder with a rival. The winner announces the address when the rival is quiet.
func (c *claim) contest(o observation) action {
	rival := slices.MinFunc(o.answers, func(a, b net.HardwareAddr) int { return bytes.Compare(a, b) })
	limit := yieldToHigher
	switch {
	case c.isolated > 0, c.blind > 0:
		limit = yieldInDoubt
	case bytes.Compare(rival, o.own) < 0:
		limit = yieldToLower
	}
	if c.contested++; c.contested >= limit {
		return c.release("the machine " + rival.String() + " has it too")
	}
	c.unanswered, c.unannounced = 1, announcements
	return action{requests: 1, pause: round}
}

func (c *claim) release(reason string) action {
	c.unanswered = 1
	return action{release: reason, requests: 1, pause: round}
}
