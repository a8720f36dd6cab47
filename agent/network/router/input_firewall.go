package router

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
)

// An inputFirewall is what a router knows about the input rules of its host.
type inputFirewall struct {
	// mode is that of the last comparison.
	mode plan.InputMode
	// fault is the result of the last ReplayFault, which was at tried.
	fault error
	tried time.Time
}

// ReplayFault returns why the kernel cannot lead the clients of published ports through the host's input rules, or nil. It tries
// the filters and rules in a network namespace of their own.
func ReplayFault(ctx context.Context) error {
	if canReplay.Load() {
		return nil
	}
	err := tryReplay(ctx)
	canReplay.CompareAndSwap(false, err == nil)
	return err
}

// canReplay is true after a trial has succeeded, because a kernel does not lose features.
var canReplay atomic.Bool

func tryReplay(ctx context.Context) error {
	return netns.DoNew(func() error {
		veth := netlink.NewVeth(netlink.NewLinkAttrs())
		veth.Name, veth.PeerName = plan.HostLink, plan.Uplink
		if err := netlink.LinkAdd(veth); err != nil {
			return fmt.Errorf("create a veth link: %w", err)
		}
		if err := addLoopbackQdisc(); err != nil {
			return fmt.Errorf("add the qdisc clsact: %w", err)
		}
		if err := addReplayFilter(veth.Attrs()); err != nil {
			return fmt.Errorf("add a filter u32 with the action mirred: %w", err)
		}
		ipv4, ipv6 := plan.SampleReplayTables()
		if _, err := netns.Sysctl(forwardingIPv6); err != nil || nftables.TryTables(ctx, plan.SampleIPv6Tables()[1]) != nil {
			return nftables.TryTables(ctx, ipv4) // such a host has no rules for IPv6
		}
		return nftables.TryTables(ctx, ipv4, ipv6)
	})
}

// chooseInputMode returns the mode for the host as it is now. The mode InputReplayed outlasts the input rules, so that a firewall
// which restarts applies from its first rule on.
func (r *Router) chooseInputMode(ctx context.Context, s *state.State) plan.InputMode {
	in := &r.input
	switch {
	case !s.ObeysInput:
		return plan.InputIgnored
	case in.mode == plan.InputReplayed:
		return in.mode
	}
	hasRules := true
	_ = netns.Do(r.cfg.HostNamespace, func() error { hasRules = foreign.HasInputRules(ctx); return nil }) // the update fails by itself
	if !hasRules {
		return plan.InputIgnored
	}
	if in.tried.IsZero() || in.fault != nil && time.Since(in.tried) >= CheckInterval {
		in.fault, in.tried = r.cfg.ReplayFault(ctx), time.Now()
	}
	if in.fault != nil {
		return plan.InputClosed
	}
	return plan.InputReplayed
}

// InputDiffers reports whether the host has got its first input rule since the last update, or has lost the last one while its ports are closed.
func (r *Router) InputDiffers(ctx context.Context) bool {
	return r.last != nil && r.HasHostRules() && r.chooseInputMode(ctx, r.last.State) != r.last.Input
}

// prepareInput chooses the mode, and corrects the filters before the rules that need them. Without a filter, a client waits for its
// second packet, so that error does not stop the update.
func (r *Router) prepareInput(ctx context.Context, host *kernel, s *state.State) (plan.InputMode, error) {
	mode := r.chooseInputMode(ctx, s)
	if err := ctx.Err(); err != nil && mode == plan.InputClosed { // the trial may not have finished
		r.input.tried = time.Time{}
		return mode, err
	}
	if r.input.mode = mode; mode == plan.InputReplayed {
		r.filtersErr = host.Do(correctReplayFilters)
	} else {
		r.filtersErr = host.Do(removeReplayFilters)
	}
	return mode, nil
}

// replayFiltersDiffer reports whether the host has a new link, or has lost a filter. The caller's thread is in the host's namespace.
func (r *Router) replayFiltersDiffer() bool {
	if r.input.mode != plan.InputReplayed || r.filtersErr != nil { // after an error, the next update is due anyway
		return false
	}
	missing, _, err := compareReplayFilters()
	return err != nil || len(missing) > 0
}
