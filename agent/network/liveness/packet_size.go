package liveness

import (
	"cmp"
	"maps"
	"time"

	"github.com/skep-project/skep/agent/network/overlay"
)

const (
	// sizeRest is the time between two pings of the full size to a node, as long as there is no doubt about the result.
	sizeRest = 10 * time.Second
	// helloPing is the size of the ping that tells a node the MTU of this one, when that node sends a smallPing.
	helloPing = smallPing + 1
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
	MTU  int // of the link of the node that has sent the request
	// IsRequest is true for a ping that Node has sent to this node.
	IsRequest bool
}

// packetSizes finds the nodes whose path loses only large packets, in either direction. The zero value is ready to use.
type packetSizes struct {
	mtu   int // of the link
	paths map[overlay.Number]*pathSize
}

// A pathSize is what is known about the path to a node since a ping of the full size came back.
type pathSize struct {
	// peerMTU is that of the other node's link; 0 until one of its pings has arrived. Hosts can have different MTUs, and TCP then keeps to
	// the smaller one. So that is the full size, and there is no verdict while it is not known.
	peerMTU int
	due     time.Time
	// openRounds is 0 without a ping on its way, and grows with each round without an answer.
	openRounds int
	// smallAnswers counts the small pings that came back. The verdict falls when it reaches sizeRounds.
	smallAnswers int
	// largest is the size of the largest ping that came back, and passing is that size at the last verdict, or 0 without a verdict.
	largest, passing int
}

// searches reports whether the rounds follow each other quickly. They slow down after a verdict, and if the node answers no ping at all.
func (p *pathSize) searches() bool {
	return p.openRounds > 0 && p.smallAnswers < sizeRounds && p.openRounds <= quickRounds
}

// updateSizes adds the pings that have arrived since the last call, and returns those to send now. It forgets all nodes but the given ones.
func (s *packetSizes) updateSizes(now time.Time, mtu int, nodes map[overlay.Number]none, arrived []Ping) (send []Ping) {
	if s.paths == nil {
		s.paths = map[overlay.Number]*pathSize{}
	}
	maps.DeleteFunc(s.paths, func(n overlay.Number, _ *pathSize) bool { _, is := nodes[n]; return !is })
	if mtu != s.mtu {
		for _, p := range s.paths {
			p.beginAgain(p.peerMTU)
		}
		s.mtu = mtu
	}
	asking := map[overlay.Number]none{}
	for _, ping := range arrived {
		if ping.IsRequest && ping.Size == smallPing {
			asking[ping.Node] = none{}
		}
		if p := s.paths[ping.Node]; p != nil {
			p.add(now, mtu, ping)
		}
	}
	for n := range asking {
		send = append(send, Ping{Node: n, Size: helloPing, MTU: mtu})
	}
	for n := range nodes {
		if s.paths[n] == nil {
			s.paths[n] = &pathSize{openRounds: 1} // in doubt, so that a restart of this process does not end a fault
		}
		if p := s.paths[n]; !now.Before(p.due) {
			for _, size := range p.nextRound(now, p.full(mtu)) {
				send = append(send, Ping{Node: n, Size: size, MTU: mtu})
			}
		}
	}
	return send
}

// full returns the size that the path must carry. mtu is that of this node's link.
func (p *pathSize) full(mtu int) int { return min(mtu, cmp.Or(p.peerMTU, mtu)) }

// beginAgain forgets the pings with a former MTU. A verdict stays until the next one.
func (p *pathSize) beginAgain(peerMTU int) { *p = pathSize{peerMTU: peerMTU, passing: p.passing} }

// add records a ping that has arrived.
func (p *pathSize) add(now time.Time, mtu int, ping Ping) {
	switch {
	case ping.IsRequest && p.peerMTU == 0:
		p.peerMTU = ping.MTU
	case ping.IsRequest:
		if ping.MTU != p.peerMTU {
			p.beginAgain(ping.MTU)
		}
	case ping.Size >= p.full(mtu):
		*p = pathSize{peerMTU: p.peerMTU, due: now.Add(sizeRest)}
	case p.openRounds == 0, p.smallAnswers == sizeRounds, ping.Size == helloPing:
	case ping.Size != smallPing:
		p.largest = max(p.largest, ping.Size)
	case p.peerMTU == 0:
		p.smallAnswers = 1
	default:
		p.largest, p.openRounds = max(p.largest, smallPing), 1
		if p.smallAnswers++; p.smallAnswers == sizeRounds {
			p.passing = p.largest
		}
	}
}

// nextRound returns the sizes of the next pings. The steps above the largest size double, so each round at least halves the
// distance to the limit, and a lost ping causes no wrong turn.
func (p *pathSize) nextRound(now time.Time, full int) (sizes []int) {
	sizes = []int{full}
	if p.openRounds > 0 && p.smallAnswers < sizeRounds {
		for len(sizes) < fullPings {
			sizes = append(sizes, full)
		}
		for base, step := max(p.largest, smallPing), sizeStep; p.smallAnswers > 0 && base+step < full; step *= 2 {
			sizes = append(sizes, base+step)
		}
		sizes = append(sizes, smallPing) // last, so that a short queue does not prefer it
	}
	p.openRounds++
	if p.due = now.Add(sizeRest); p.searches() {
		p.due = now.Add(SurveyPause - early)
	}
	return sizes
}

// searchesSizes reports whether the next exchange should come after SurveyPause.
func (s *packetSizes) searchesSizes() bool {
	for _, p := range s.paths {
		if p.openRounds > 1 && p.searches() {
			return true
		}
	}
	return false
}
