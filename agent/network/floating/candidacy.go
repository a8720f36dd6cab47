package floating

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"
)

// A candidacy connects the claim to an address with the kernel and the LAN.
type candidacy struct {
	address netip.Addr
	claim   claim
	socket  *socket // nil at the start and after an error
	due     time.Time
	logged  string // the last error since the node has held the address
}

type candidacies map[netip.Addr]*candidacy

// keep ends the candidacies without a rank, and begins the missing ones.
func (c candidacies) keep(ranks map[netip.Addr]int) {
	for a, one := range c {
		if ranks[a] == 0 {
			one.reset()
			delete(c, a)
		}
	}
	for a := range ranks {
		if c[a] == nil {
			c[a] = &candidacy{address: a}
		}
	}
}

// step runs the steps that are due. The result receives a value when the next one is, and is nil without a candidacy.
func (c candidacies) step(ctx context.Context, h *host, in inputs, log *slog.Logger) <-chan time.Time {
	if c.keep(in.ranks); len(c) == 0 {
		return nil
	}
	next := retryDelay
	for _, one := range c {
		if time.Until(one.due) <= 0 {
			pause, err := one.step(ctx, h, in, log)
			if err != nil {
				pause = one.fail(ctx, err, log)
			}
			one.due = time.Now().Add(pause)
		}
		next = min(next, time.Until(one.due))
	}
	return time.After(next)
}

func (c *candidacy) step(ctx context.Context, h *host, in inputs, log *slog.Logger) (time.Duration, error) {
	if err := c.connect(h); err != nil {
		return 0, err
	}
	answers, err := c.socket.answers()
	if err != nil {
		return 0, err
	}
	_, held := h.held[c.address]
	a := c.claim.step(observation{
		rank: in.ranks[c.address], held: held, served: slices.Contains(in.served, c.address), isolated: in.isolated,
		own: c.socket.link.hardwareAddr[:], answers: h.withoutOwn(answers),
	})
	if err := c.perform(h, a); err != nil {
		return 0, err
	}
	switch {
	case a.release != "":
		logRelease(ctx, log, c.address, a.release)
	case a.hold && !held:
		c.logged = ""
		log.LogAttrs(ctx, slog.LevelInfo, "floating address taken", slog.Any("address", c.address), slog.String("link", c.socket.link.name))
	}
	return a.pause, nil
}

// connect opens a socket on the link of the address, unless it has one.
func (c *candidacy) connect(h *host) error {
	l, err := h.linkFor(c.address)
	if err != nil || c.socket != nil && c.socket.link == l {
		return err
	}
	c.reset()
	c.socket, err = h.openSocket(l, c.address)
	return err
}

func (c *candidacy) perform(h *host, a action) (err error) {
	switch {
	case a.hold:
		err = h.hold(c.address, c.socket.link.index, lifetime)
	case a.release != "":
		err = h.release(c.address)
	}
	if err == nil && a.announce {
		err = c.socket.announce()
	}
	for i := 0; err == nil && i < a.requests; i++ {
		err = c.socket.ask()
	}
	return err
}

// fail starts again after the returned pause: a request that was not sent says nothing about the holder.
func (c *candidacy) fail(ctx context.Context, err error, log *slog.Logger) time.Duration {
	c.reset()
	if err.Error() != c.logged {
		c.logged = err.Error()
		log.LogAttrs(ctx, slog.LevelWarn, "this node cannot hold the floating address, will retry", slog.Any("address", c.address), slog.Any("err", err))
	}
	return retryDelay
}

func (c *candidacy) reset() {
	if c.socket != nil {
		c.socket.close()
	}
	c.socket, c.claim = nil, claim{}
}
