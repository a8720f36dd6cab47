package liveness

import (
	"maps"
	"time"

	"github.com/skep-project/skep/agent/network/overlay"
)

const (
	// sizeRest is the time between two pings of the full size to a node, as long as there is no doubt about the result.
	sizeRest = 10 * time.Second
	// smallPing is the size of the pings that every working path carries, in bytes with the IP header.
	smallPing = 64
	// While there is doubt, each round has one small ping and fullPings of the full size. A path loses large packets after sizeRounds rounds in
	// which the small ping came back, if no large one did. Random loss at any rate does that less often than once in 5^sizeRounds doubts.
	fullPings, sizeRounds = 4, 10
	// quickRounds is the number of rounds without any answer after which the pause becomes sizeRest.
	quickRounds = 4
	// sizeStep is the precision of the size that passes, in bytes.
	sizeStep = 8
)

// A Ping is an ICMP echo request to a node, or its answer, which has the same size.
type Ping struct {
	Node overlay.Number
	Size int // in bytes, with the IP header
}

// packetSizes finds the nodes whose path loses only large packets, in either direction. The zero value is ready to use.
type packetSizes struct {
	full  int // the MTU of the link
	paths map[overlay.Number]*pathSize
}

// A pathSize is what is known about the path to a node since a ping of the full size came back.
type pathSize struct {
	due time.Time
	// evidence counts the small pings that came back. rounds is 0 without a ping on its way, and grows with each round without an answer.
	rounds, evidence int
	// largest is the size of the largest ping that came back, and limit that size at the last verdict. limit is 0 without a verdict.
	largest, limit int
}

// searches reports whether the rounds follow each other quickly. They slow down after a verdict, and if the node answers no ping at all.
func (p *pathSize) searches() bool {
	return p.rounds > 0 && p.evidence < sizeRounds && p.rounds <= quickRounds
}

// updateSizes adds the answers since the last call, and returns the pings to send now. It forgets all nodes but the given ones.
func (s *packetSizes) updateSizes(now time.Time, full int, nodes map[overlay.Number]none, answers []Ping) (send []Ping) {
	if s.paths == nil {
		s.paths = map[overlay.Number]*pathSize{}
	}
	maps.DeleteFunc(s.paths, func(n overlay.Number, _ *pathSize) bool { _, is := nodes[n]; return !is })
	if full != s.full { // a verdict stays until the next one
		for _, p := range s.paths {
			*p = pathSize{limit: p.limit}
		}
		s.full = full
	}
	for _, answer := range answers {
		switch p := s.paths[answer.Node]; {
		case p == nil:
		case answer.Size >= full:
			*p = pathSize{due: now.Add(sizeRest)}
		case p.rounds > 0 && p.evidence < sizeRounds:
			p.add(answer.Size)
		}
	}
	for n := range nodes {
		if s.paths[n] == nil {
			s.paths[n] = &pathSize{rounds: 1} // in doubt, so that a restart of this process does not end a fault
		}
		if p := s.paths[n]; !now.Before(p.due) {
			for _, size := range p.nextRound(now, full) {
				send = append(send, Ping{n, size})
			}
		}
	}
	return send
}

// add records a ping below the full size that came back.
func (p *pathSize) add(size int) {
	p.largest = max(p.largest, size)
	if size != smallPing {
		return
	}
	p.rounds = 1
	if p.evidence++; p.evidence == sizeRounds {
		p.limit = p.largest
	}
}

// nextRound returns the sizes of the next pings. The steps above the largest size double, so each round at least halves the
// distance to the limit, and a lost ping causes no wrong turn.
func (p *pathSize) nextRound(now time.Time, full int) (sizes []int) {
	sizes = []int{full}
	if p.rounds > 0 && p.evidence < sizeRounds {
		for len(sizes) < fullPings {
			sizes = append(sizes, full)
		}
		for base, step := max(p.largest, smallPing), sizeStep; p.evidence > 0 && base+step < full; step *= 2 {
			sizes = append(sizes, base+step)
		}
		sizes = append(sizes, smallPing) // last, so that a short queue does not prefer it
	}
	p.rounds++
	if p.due = now.Add(sizeRest); p.searches() {
		p.due = now.Add(SurveyPause - early)
	}
	return sizes
}

// searchesSizes reports whether the next exchange should come after SurveyPause.
func (s *packetSizes) searchesSizes() bool {
	for _, p := range s.paths {
		if p.rounds > 1 && p.searches() {
			return true
		}
	}
	return false
}
