package floating

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

const (
	probeRequests = 6
	probePause    = 100 * time.Millisecond
)

// Probe returns the hardware address of a machine that has an address, or nil if none answers within 0.6 s. That can be this host,
// unless it holds the address as a floating one. Probe fails if the host cannot announce the address.
func (k *Keeper) Probe(ctx context.Context, a netip.Addr) (net.HardwareAddr, error) {
	return k.probe(ctx, a, probeRequests)
}

func (k *Keeper) probe(ctx context.Context, a netip.Addr, requests int) (owner net.HardwareAddr, err error) {
	err = withHost(k.cfg.Namespace, func(h *host) (err error) {
		if owner = h.own[a]; owner == nil {
			owner, err = h.probe(ctx, a, requests)
		}
		return err
	})
	return owner, err
}

func (h *host) probe(ctx context.Context, a netip.Addr, requests int) (net.HardwareAddr, error) {
	l, err := h.linkFor(a)
	if err != nil {
		return nil, err
	}
	s, err := h.openSocket(l, a)
	if err != nil {
		return nil, err
	}
	defer s.close()
	for ; requests > 0 && ctx.Err() == nil; requests-- {
		if err := s.ask(); err != nil {
			return nil, err
		}
		wait.Sleep(ctx, probePause)
		senders, err := s.answers()
		if err != nil {
			return nil, err
		}
		if others := h.withoutOwn(senders); len(others) > 0 {
			return others[0], nil
		}
	}
	return nil, ctx.Err()
}
