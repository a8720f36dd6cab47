package router

import (
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
)

// This file has the narrow looks at the host's nftables that follow an event. They are cheap enough for a host on which other
// programs change rules all the time. [Router.Differs] finds what they miss.

// Subscribe subscribes to the events of the host's nftables.
func (r *Router) Subscribe() (*nftables.Subscription, error) {
	return nftables.Subscribe(r.cfg.HostNamespace)
}

// HasHostRules reports whether an update has loaded rules into the host, and they are still needed.
func (r *Router) HasHostRules() bool { return r.hostFirewall.Content() != nil }

// HasLostHostRules reports whether another program has deleted or replaced the host's tables "skep" or some of their rules. It also
// returns true if it cannot read them.
func (r *Router) HasLostHostRules() bool {
	if !r.HasHostRules() {
		return false
	}
	var now nftables.Handles
	err := netns.Do(r.cfg.HostNamespace, func() (err error) {
		now, err = nftables.ReadHandles()
		return err
	})
	return err != nil || now.IsZero() || now != r.hostRules
}

// PassOtherFirewalls puts the rules for containers in their place in the nftables of other programs. It changes nothing else.
func (r *Router) PassOtherFirewalls() error {
	if !r.HasHostRules() {
		return nil
	}
	return netns.Do(r.cfg.HostNamespace, func() error {
		if r.hostFirewall.IsCurrent() {
			return nil
		}
		_, err := routerException.AcceptForwarded()
		return err
	})
}
