// Package floating takes, holds and hands over the floating addresses of a swarm.
//
// A [Keeper] asks the LAN for each address of which its node is a candidate, by ARP or NDP. The kernel of the holder answers. If
// nothing answers, the Keeper adds the address to a link and announces it. So a takeover needs no manager, and a slow daemon causes none.
//
// The managers rank the candidates. Package plan has the rules with which every node serves the addresses, so two holders are harmless.
//
// Invariants:
//   - A node holds an address exactly while its kernel has it. The kernel deletes it when the renewals end.
//   - The addresses that other programs have added never change.
package floating

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

const (
	// retryDelay is the pause after an error.
	retryDelay = time.Second
	// handOverTime limits the wait for the next holder.
	handOverTime = 2 * time.Second
)

// Config configures a Keeper.
type Config struct {
	// Namespace is the path of the host's network namespace. Empty: that of the process.
	Namespace string
	// OnStatus receives the status after each change. It must not block. May be nil.
	OnStatus func(Status)
	// Log receives the log records. Required.
	Log *slog.Logger
}

// A Status is what the managers need of a node. Both lists are in ascending order.
type Status struct {
	// Subnets are those in which the host can announce an address.
	Subnets []netip.Prefix
	Held    []netip.Addr
}

// A Keeper controls the floating addresses of a host. Its methods are safe for concurrent use, and its setters never block.
type Keeper struct {
	cfg  Config
	wake chan struct{} // capacity 1: inputs has changed

	mu     sync.Mutex // guards the fields below
	inputs inputs
	status Status
}

// inputs has the values of the setters.
type inputs struct {
	ranks             map[netip.Addr]int // nil: unknown
	served            []netip.Addr
	isolated, retired bool
	// owns is false while the floating addresses of the host can be those of another daemon. Only one daemon has rules.
	owns bool
}

// New returns a Keeper; Run runs it.
func New(cfg Config) *Keeper { return &Keeper{cfg: cfg, wake: make(chan struct{}, 1)} }

// SetRanks sets the node's place among the candidates of each address, from 1. The node gives up all addresses without a rank.
// Until the first call, those of a former daemon stay.
func (k *Keeper) SetRanks(ranks map[netip.Addr]int) {
	own := map[netip.Addr]int{}
	for a, rank := range ranks {
		if rank > 0 {
			own[a] = rank
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.inputs.retired || k.inputs.ranks != nil && maps.Equal(own, k.inputs.ranks) {
		return
	}
	k.inputs.ranks = own
	wait.Notify(k.wake)
}

// SetServed sets the addresses for which the host has rules. The node takes no other one, because all its ports would be open there.
func (k *Keeper) SetServed(addresses []netip.Addr) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.inputs.served, k.inputs.owns = addresses, k.inputs.owns || len(addresses) > 0
}

// Adopt makes the Keeper responsible for the addresses that a former daemon has left. Call it before Run.
func (k *Keeper) Adopt() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.inputs.owns = true
}

// SetIsolated sets whether the node has lost its data path. It then hands its addresses over once, and ranks last.
func (k *Keeper) SetIsolated(isolated bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.inputs.isolated = isolated
}

// Retire makes the node give up all addresses for the rest of the Keeper's life. It never blocks.
func (k *Keeper) Retire() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.inputs.ranks, k.inputs.retired = map[netip.Addr]int{}, true
	wait.Notify(k.wake)
}

// HandOver calls Retire, and waits up to 2 s until other machines have the addresses.
func (k *Keeper) HandOver(ctx context.Context) {
	_, status := k.current()
	k.Retire()
	ctx, stop := context.WithTimeout(ctx, handOverTime)
	defer stop()
	for _, a := range status.Held {
		if next, _ := k.probe(ctx, a, int(handOverTime/probePause)); next == nil { // the caller stops in any case
			k.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "no other node has taken the floating address over", slog.Any("address", a))
		}
	}
}

func (k *Keeper) current() (inputs, Status) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.inputs, k.status
}

// inputsFor returns the inputs, and hides the addresses of another daemon in h.
func (k *Keeper) inputsFor(h *host) inputs {
	in, _ := k.current()
	if !in.owns {
		clear(h.held)
	}
	return in
}

// Report passes the status to OnStatus at once. Call it before Run.
func (k *Keeper) Report() error {
	return withHost(k.cfg.Namespace, func(h *host) error {
		k.inputsFor(h)
		k.report(h.status())
		return nil
	})
}

// Run keeps the addresses until ctx ends. It leaves them in place, for the next daemon.
func (k *Keeper) Run(ctx context.Context) {
	for ctx.Err() == nil {
		if err := k.run(ctx); err != nil {
			k.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot keep floating addresses, will retry", slog.Any("err", err))
		}
		wait.Sleep(ctx, retryDelay)
	}
}

func (k *Keeper) run(ctx context.Context) error {
	h, err := openHost(k.cfg.Namespace)
	if err != nil {
		return err
	}
	defer h.Close()
	events, err := h.subscribe()
	if err != nil {
		return err
	}
	var watching sync.WaitGroup
	defer watching.Wait()
	defer events.Close()
	changed := make(chan struct{}, 1)
	watching.Go(func() { forwardEvents(events, changed) })
	all := candidacies{}
	defer all.keep(nil)
	for err = h.read(); err == nil; {
		in := k.inputsFor(h)
		if err := k.releaseUnranked(ctx, h, in.ranks); err != nil {
			return err
		}
		due := all.step(ctx, h, in, k.cfg.Log)
		k.report(h.status())
		select {
		case <-ctx.Done():
			return k.leaveToSuccessor(h)
		case <-changed:
			err = h.read()
		case <-k.wake:
		case <-due:
		}
	}
	return err
}

// leaveToSuccessor renews the addresses for the time of a restart.
func (k *Keeper) leaveToSuccessor(h *host) error {
	err := h.read() // they can have expired
	for a := range k.inputsFor(h).ranks {
		if index, isHeld := h.held[a]; isHeld {
			err = errors.Join(err, h.hold(a, index, restartLifetime))
		}
	}
	return err
}

// releaseUnranked deletes the addresses of which the node is no candidate, or which their link cannot announce any more.
func (k *Keeper) releaseUnranked(ctx context.Context, h *host, ranks map[netip.Addr]int) error {
	for a := range h.held {
		reason := "this node is no candidate any more"
		if _, err := h.linkFor(a); err != nil {
			reason = err.Error()
		} else if ranks == nil || ranks[a] > 0 {
			continue
		}
		if err := h.release(a); err != nil {
			return err
		}
		logRelease(ctx, k.cfg.Log, a, reason)
	}
	return nil
}

func logRelease(ctx context.Context, log *slog.Logger, a netip.Addr, reason string) {
	log.LogAttrs(ctx, slog.LevelInfo, "floating address released", slog.Any("address", a), slog.String("reason", reason))
}

func (k *Keeper) report(status Status) {
	k.mu.Lock()
	same := slices.Equal(status.Held, k.status.Held) && slices.Equal(status.Subnets, k.status.Subnets)
	k.status = status
	k.mu.Unlock()
	if !same && k.cfg.OnStatus != nil {
		k.cfg.OnStatus(status)
	}
}

// Remove deletes all floating addresses of the host. Call it while Run does not run.
func (k *Keeper) Remove() error {
	return withHost(k.cfg.Namespace, func(h *host) (err error) {
		for a := range h.held {
			err = errors.Join(err, h.release(a))
		}
		return err
	})
}

// Held returns the floating addresses of this process's host.
func Held() (held []netip.Addr, err error) {
	err = withHost("", func(h *host) error {
		held = h.status().Held
		return nil
	})
	return held, err
}
