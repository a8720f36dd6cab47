package liveness

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/overlay"
)

// A narrowLink leads to node 2.
type narrowLink struct {
	mtu, passes int
	peerMTU     int     // 0: the same
	noDaemon    bool    // only the kernel of the peer answers
	loss        float64 // of a request and its answer together
	noPings     bool
	rng         *rand.Rand
	asked       bool
	echoes      []Ping
	pings       int

	contacts Contacts
	now      time.Time
}

func newNarrowLink(mtu, passes int) *narrowLink {
	return &narrowLink{mtu: mtu, passes: passes, rng: rand.New(rand.NewPCG(1, 2)), now: time.Unix(1000, 0)}
}

func (l *narrowLink) MTU() (int, error) { return l.mtu, nil }

func (l *narrowLink) Ask(overlay.Number) error { l.asked = true; return nil }

func (l *narrowLink) Answers() (map[overlay.Number]none, error) {
	if !l.asked {
		return nil, nil
	}
	l.asked = false
	return map[overlay.Number]none{2: {}}, nil
}

func (l *narrowLink) Ping(p Ping) {
	if l.pings++; p.Size <= l.passes && !l.noPings && l.rng.Float64() >= l.loss {
		l.echoes = append(l.echoes, p)
		if p.Size == smallPing && !l.noDaemon {
			l.echoes = append(l.echoes, Ping{Node: 2, Size: helloPing, MTU: cmp.Or(l.peerMTU, l.mtu), IsRequest: true})
		}
	}
}

func (l *narrowLink) Echoes() (all []Ping, _ error) {
	all, l.echoes = l.echoes, nil
	return all, nil
}

// run exchanges as an idle node does. It calls check, which may be nil, after each exchange, and returns the last result.
func (l *narrowLink) run(t *testing.T, length time.Duration, check func(Result)) (r Result) {
	t.Helper()
	for end := l.now.Add(length); l.now.Before(end); l.now = l.now.Add(l.contacts.SurveyWait(l.now)) {
		if err := l.contacts.ExchangeOver(l, l.now, nil, map[overlay.Number]none{2: {}}); err != nil {
			t.Fatal(err)
		}
		if r = l.contacts.Result(0); check != nil {
			check(r)
		}
	}
	return r
}

func TestAPathThatLosesLargePacketsIsSilentAndHasTheSizeThatPasses(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ mtu, passes int }{{1370, 1290}, {1370, 1369}, {8870, 1370}, {1450, 500}} {
		l := newNarrowLink(tt.mtu, tt.mtu)
		if r := l.run(t, time.Minute, nil); len(r.Answering) != 1 || l.pings > 5+6 {
			t.Errorf("%v: a healthy path has %+v after %d pings in a minute", tt, r, l.pings)
		}
		l.passes = tt.passes
		r := l.run(t, 30*time.Second, nil)
		if !slices.Equal(r.Silent, []uint32{2}) || len(r.Answering) > 0 || r.PassingSize > tt.passes || r.PassingSize <= tt.passes-sizeStep {
			t.Fatalf("%v: got %+v", tt, r)
		}
		l.mtu = r.PassingSize
		if r := l.run(t, 10*time.Second, nil); len(r.Answering) != 1 || r.PassingSize != 0 {
			t.Errorf("%v: with the size that passes as the MTU: %+v", tt, r)
		}
	}
}

func TestARepairedPathAnswersAgain(t *testing.T) {
	t.Parallel()
	l := newNarrowLink(1370, 1200)
	l.run(t, time.Minute, func(r Result) {
		if len(r.Answering) > 0 {
			t.Fatal("a new process has called the path healthy")
		}
	})
	l.passes = 1370
	if r := l.run(t, 20*time.Second, nil); len(r.Answering) != 1 {
		t.Errorf("got %+v", r)
	}
}

func TestRandomLossIsNoFaultOfLargePackets(t *testing.T) {
	t.Parallel()
	for _, loss := range []float64{0.1, 0.5, 0.8, 0.95, 1} {
		l := newNarrowLink(1370, 1370)
		l.loss = loss
		l.run(t, 48*time.Hour, func(r Result) {
			if r.PassingSize != 0 {
				t.Fatalf("loss %v: %+v", loss, r)
			}
		})
	}
}

func TestANodeThatAnswersNoPingsStillAnswersAndCostsFewPings(t *testing.T) {
	t.Parallel()
	l := newNarrowLink(1370, 1370)
	l.noPings = true
	if r := l.run(t, 10*time.Minute, nil); len(r.Answering) != 1 || l.pings > 5*64 {
		t.Errorf("got %+v after %d pings", r, l.pings)
	}
}

func TestAPeerWithASmallerMTUIsNoFault(t *testing.T) {
	t.Parallel()
	for _, noDaemon := range []bool{true, false} {
		l := newNarrowLink(8870, 1370)
		l.peerMTU, l.noDaemon = 1370, noDaemon
		r := l.run(t, 10*time.Minute, func(r Result) {
			if len(r.Silent) > 0 {
				t.Fatalf("without a daemon: %t: got %+v", noDaemon, r)
			}
		})
		if !noDaemon && len(r.Answering) != 1 {
			t.Errorf("got %+v", r)
		}
	}
}

func TestANodeInDoubtLearnsTheMTUOfOneThatDoesNotProbeIt(t *testing.T) {
	t.Parallel()
	asked := []Ping{{Node: 7, Size: smallPing, IsRequest: true}, {Node: 8, Size: helloPing, IsRequest: true}}
	if got, want := new(packetSizes).updateSizes(time.Now(), 1370, nil, asked), []Ping{{Node: 7, Size: helloPing, MTU: 1370}}; !slices.Equal(got, want) {
		t.Errorf("sends %v, want %v", got, want)
	}
}
