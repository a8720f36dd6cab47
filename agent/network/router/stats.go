package router

import (
	"errors"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/check"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
)

// Stats are the kernel's statistics of the router. The counters begin when the router or the link
// to the other routers is created.
type Stats struct {
	// Received and Sent are the packets of containers from and to other hosts.
	Received, Sent Traffic
	// Refused is the number of packets that the rules dropped or refused, by the name of the counter
	// in plan/router.nft.
	Refused map[string]uint64
	// EncryptedLinks is the number of hosts with which this one exchanges encrypted packets.
	// SilentLinks is the number of those without a handshake in the last 3 minutes.
	EncryptedLinks, SilentLinks int
	// Connections are those that the router tracks. The host's own count does not include them.
	Connections check.Connections
}

// Traffic is a number of packets and their size without the headers of the link between hosts.
type Traffic struct{ Packets, Bytes uint64 }

// Stats asks the kernel for the statistics. current is the newest state, or nil. It is safe for concurrent use.
func (r *Router) Stats(current *state.State, now time.Time) (Stats, error) {
	s := Stats{Refused: map[string]uint64{}}
	for _, name := range plan.CounterNames() {
		s.Refused[name] = 0
	}
	if !netns.Exists(r.Namespace()) {
		return s, nil
	}
	router, err := openKernel(r.Namespace())
	if err != nil {
		return s, err
	}
	defer router.close()
	link, err := router.FindLink(overlay.VXLANLink)
	if err != nil {
		return s, err
	}
	if link != nil && link.Attrs().Statistics != nil {
		n := link.Attrs().Statistics
		s.Received, s.Sent = Traffic{n.RxPackets, n.RxBytes}, Traffic{n.TxPackets, n.TxBytes}
	}
	err = router.Do(func() (err error) {
		s.Connections, err = readConnections()
		return errors.Join(err, nftables.ReadCounters(s.Refused))
	})
	if err != nil {
		return s, err
	}
	handshakes, err := r.handshakes(router, current)
	s.EncryptedLinks = len(handshakes)
	for _, at := range handshakes {
		if now.Sub(at) >= overlay.SilentAfter {
			s.SilentLinks++
		}
	}
	return s, err
}

// handshakes returns the time of the last handshake with each host to which this one encrypts
// packets, and the zero time if there was none. A tunnel process that does not answer has none.
func (r *Router) handshakes(router *kernel, s *state.State) (all map[wgtypes.Key]time.Time, err error) {
	all, err = r.cfg.handshakes(router)
	if s == nil {
		return all, err
	}
	if errors.Is(err, errNoStatus) {
		all = map[wgtypes.Key]time.Time{}
		for _, key := range s.Keys {
			all[key] = time.Time{}
		}
		return all, nil
	}
	return latestHandshakes(s, all), err
}
