package virtualtime

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"sync"
	"syscall"

	"github.com/skep-project/skep/agent/network/liveness"
	"github.com/skep-project/skep/agent/network/overlay"
	netstate "github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
)

// A dataPath models the routers of all hosts and the UDP packets between them. The agents probe each other over it with their real
// code. It does not model WireGuard, nftables or open connections.
type dataPath struct {
	mu      sync.Mutex // guards the fields below, and those of the routers
	routers map[string]*modelRouter
	rng     *rand.Rand // decides which packets are lost
	dataPathFaults
}

// dataPathFaults are the faults of a data path. The zero value has none.
type dataPathFaults struct {
	// blocks reports whether a firewall drops the packets from one host to another. May be nil.
	blocks func(from, to *host) bool
	// portTaken is the host on which another program has the UDP port, and deaf the host whose agent misses all answers to its probes.
	portTaken, deaf *host
	// loss is the share of the packets that each direction loses.
	loss float64
	// narrow is the host whose path loses the packets of containers above narrowSize.
	narrow *host
}

const narrowSize = 1200

// A modelRouter is the router of one boot of a host. Like the real one, it works while the daemon does not run.
type modelRouter struct {
	path    *dataPath
	host    *host
	boot    int
	state   *netstate.State // nil before the first update
	silent  map[overlay.Number]overlay.Outage
	answers map[overlay.Number]struct{}
	echoes  []liveness.Ping
}

func newDataPath(seed uint64) *dataPath {
	return &dataPath{routers: map[string]*modelRouter{}, rng: rand.New(rand.NewPCG(seed, 8))}
}

// change begins or ends faults.
func (p *dataPath) change(do func(*dataPathFaults)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	do(&p.dataPathFaults)
}

// connect returns the router for a daemon that starts.
func (p *dataPath) connect(h *host) *modelRouter {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.routers[h.addr]; r == nil || r.boot != h.boots {
		p.routers[h.addr] = &modelRouter{path: p, host: h, boot: h.boots, answers: map[overlay.Number]struct{}{}}
	}
	return p.routers[h.addr]
}

// hasRouter reports whether the host has set up its router.
func (p *dataPath) hasRouter(h *host) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.routers[h.addr].exists()
}

// A backend is a task to which a router sends connections. Its host is nil if the packets do not get there and back.
type backend struct {
	task id.ID
	host *host
}

// backends returns the tasks to which the router of a host sends the connections to a published port. Lost packets do not
// matter here, because TCP repeats them.
func (p *dataPath) backends(entry *host, port uint16) (found []backend) {
	attached := map[id.ID]bool{}
	for _, task := range entry.containers.Running() {
		attached[task] = true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.routers[entry.addr]
	if !r.exists() {
		return nil
	}
	s := r.state.Avoiding(r.silent, attached)
	for task, t := range s.Grouped() {
		if ports := s.Services.Get(t.Service).Ports; t.Ready && len(ports) > 0 && ports[0].Number == port {
			b := backend{task, r.reach(t.Node)}
			if b.host != entry && (p.narrow == entry || p.narrow == b.host) { // the answers are large
				b.host = nil
			}
			found = append(found, b)
		}
	}
	return found
}

func (r *modelRouter) exists() bool { return r != nil && r.state != nil && r.state.NeedsRouter() }

// reach returns the host of a node if packets get there and back, or nil. The caller holds the lock.
func (r *modelRouter) reach(n overlay.Number) *host {
	if n == r.state.Self {
		return r.host
	}
	p, peer := r.path, r.path.routers[r.state.Peers[n].String()]
	switch {
	case !peer.exists(), p.portTaken == r.host, p.portTaken == peer.host:
		return nil
	case p.blocks != nil && (p.blocks(r.host, peer.host) || p.blocks(peer.host, r.host)):
		return nil
	}
	return peer.host
}

// Update implements network.SimulatedRouter.
func (r *modelRouter) Update(s *netstate.State, silent map[overlay.Number]overlay.Outage) error {
	r.path.mu.Lock()
	defer r.path.mu.Unlock()
	if r.state, r.silent = s, silent; r.path.portTaken == r.host {
		return syscall.EADDRINUSE
	}
	return nil
}

// Ask implements liveness.Link.
func (r *modelRouter) Ask(n overlay.Number) error {
	p := r.path
	p.mu.Lock()
	defer p.mu.Unlock()
	if !r.exists() {
		return errNoRouter
	}
	lost := p.rng.Float64() < p.loss        // the request
	lost = lost || p.rng.Float64() < p.loss // the answer
	if r.reach(n) != nil && !lost && p.deaf != r.host {
		r.answers[n] = struct{}{}
	}
	return nil
}

// Answers implements liveness.Link.
func (r *modelRouter) Answers() (map[overlay.Number]struct{}, error) {
	r.path.mu.Lock()
	defer r.path.mu.Unlock()
	answers := r.answers
	r.answers = map[overlay.Number]struct{}{}
	return answers, nil
}

// MTU implements liveness.Link.
func (r *modelRouter) MTU() (int, error) {
	r.path.mu.Lock()
	defer r.path.mu.Unlock()
	if !r.exists() {
		return 0, errNoRouter
	}
	return cmp.Or(r.state.MTU, 1500) - r.state.Overhead(), nil
}

// Ping implements liveness.Link.
func (r *modelRouter) Ping(ping liveness.Ping) {
	p := r.path
	p.mu.Lock()
	defer p.mu.Unlock()
	if !r.exists() {
		return
	}
	peer := r.reach(ping.Node)
	tooLarge := ping.Size > narrowSize && (p.narrow == r.host || p.narrow == peer)
	if peer != nil && !tooLarge && p.deaf != r.host && p.rng.Float64() >= p.loss && p.rng.Float64() >= p.loss {
		r.echoes = append(r.echoes, ping)
		if other := p.routers[peer.addr]; len(other.echoes) < 1000 { // its daemon may not run
			ping.Node, ping.IsRequest = r.state.Self, true
			other.echoes = append(other.echoes, ping)
		}
	}
}

// Echoes implements liveness.Link.
func (r *modelRouter) Echoes() (all []liveness.Ping, _ error) {
	r.path.mu.Lock()
	defer r.path.mu.Unlock()
	all, r.echoes = r.echoes, nil
	return all, nil
}

var errNoRouter = errors.New("the host has no router")
