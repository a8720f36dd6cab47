// Package firewalld lets the packets from a link pass firewalld, which rejects forwarded packets by default.
//
// Call [Keeper.Pass] whenever the rules of the host may have changed. It puts the link into a zone of its own, with a policy that
// accepts forwarded packets. firewalld loads a new zone only at a reload, so until the operator reloads, the link is in the
// built-in zone "trusted". [Keeper.Release] and [Link.RemoveFiles] undo the changes. [Read] returns the runtime configuration,
// and changes nothing.
//
// The package talks to firewalld 0.9 or later by D-Bus. Package nftables handles all other firewalls. The functions act on the
// network namespace of the calling thread, and do not touch a firewalld that runs in another one.
//
// Invariants:
//   - The package never reloads firewalld, because a reload drops the runtime rules of the operator and of other programs.
//   - A zone that the operator has chosen for the link stays, and gets no rules.
//   - The link's sources reach only those ports of the host that the default zone opens, or that the operator opens for them.
package firewalld

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"

	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/containerip"
)

// The names of the permanent zone and policy.
const (
	OwnZone   = "skep"
	OwnPolicy = "skep-out"
)

// A Link is a link of the host whose packets must be forwarded.
type Link struct {
	Name string
	// Sources contains the addresses from which its packets come.
	Sources []netip.Prefix
	// Owner identifies the daemon in the permanent zone and policy, so that no other daemon of the host deletes them. If it is empty,
	// the link gets neither, and stays in the zone "trusted".
	Owner string
}

// RouterLink returns the link between the host and the router of its containers. owner is the run directory of the daemon.
func RouterLink(owner string) Link {
	address := plan.RouterAddress.Addr()
	sources := []netip.Prefix{netip.PrefixFrom(address, 32), netip.PrefixFrom(containerip.ToIPv6(address), 128)}
	return Link{Name: plan.HostLink, Sources: sources, Owner: owner}
}

// A Keeper keeps the packets of a link passing. Only Status may be called concurrently with its other methods.
type Keeper struct {
	Link Link

	// passed is the version of the host's rules before the last Pass that has made all its changes; nil: none.
	passed  *foreign.Version
	failed  atomic.Pointer[error] // why the last Pass has not made all its changes; nil: it has
	blocked error                 // why the chosen zone had no way out at the last Pass
}

// Pass makes the changes that are missing. It also fails if the operator has chosen a zone that cannot forward the packets. When it
// has made all changes, it asks firewalld again only after the rules of the host have changed.
func (k *Keeper) Pass(ctx context.Context) error {
	version, err := foreign.ReadVersion()
	if err != nil {
		return err
	}
	if k.passed != nil && *k.passed == version {
		return k.blocked
	}
	k.passed, k.blocked = nil, nil
	if err := withFirewalld(ctx, func(b *bus) error { return k.pass(ctx, b) }); err != nil {
		err = fmt.Errorf("let the packets from %s pass firewalld: %w", k.Link.Name, err)
		k.failed.Store(&err)
		return err
	}
	k.failed.Store(nil)
	k.passed = &version
	return k.blocked
}

func (k *Keeper) pass(ctx context.Context, b *bus) error {
	c, err := b.readConfig(ctx)
	if err != nil {
		return err
	}
	l := k.Link
	k.blocked = l.chosenObstacle(c)
	zone, noZone := l.zoneIn(c)
	err = errors.Join(noZone, l.moveTo(ctx, b, c, zone))
	if l.Owner == "" || c.chosenByName(l) != "" {
		return err
	}
	return errors.Join(err, l.createPermanent(ctx, b))
}

// Release takes the link out of the zones into which Pass has put it. The permanent zone stays.
func (k *Keeper) Release(ctx context.Context) error {
	k.passed = nil
	k.failed.Store(nil)
	err := withFirewalld(ctx, func(b *bus) error {
		c, err := b.readConfig(ctx)
		if err != nil {
			return err
		}
		return k.Link.moveTo(ctx, b, c, "")
	})
	if err != nil && !errors.Is(err, errNotRunning) { // a firewalld that has ended has forgotten its runtime configuration
		return fmt.Errorf("take %s out of its zone of firewalld: %w", k.Link.Name, err)
	}
	return nil
}

// A Status describes how firewalld treats the packets of a link. It is the zero value on a host without firewalld.
type Status struct {
	// ChosenZone is the zone that the operator has chosen for the link, or empty.
	ChosenZone string
	// Err is why firewalld may reject all packets from the link to other machines.
	Err error
	// IsStrict is true if firewalld rejects the connections to published ports.
	IsStrict bool
	// IsSlow is true if firewalld has not answered before the end of the context. Only Err is known then, from the last Pass.
	IsSlow bool
}

// Status examines firewalld, and changes nothing.
func (k *Keeper) Status(ctx context.Context) Status {
	c, err := Read(ctx)
	var failed error
	if last := k.failed.Load(); last != nil {
		failed = *last
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return Status{Err: failed, IsSlow: true}
	case c == nil:
		return Status{Err: err}
	}
	return Status{ChosenZone: c.ChosenZone(k.Link), IsStrict: c.Rules.IsStrict, Err: cmp.Or(failed, k.Link.obstacle(c))}
}

// obstacle returns why firewalld rejects all packets from the link to other machines, or nil.
func (l Link) obstacle(c *Config) error {
	if policy := c.BlockingPolicy(l); policy != "" {
		return fmt.Errorf("the policy %s refuses all packets from %s to the outside", policy, l.Name)
	}
	if c.ChosenZone(l) != "" {
		return l.chosenObstacle(c)
	}
	zone, err := l.zoneIn(c)
	if err == nil && !l.isIn(c, zone) {
		err = fmt.Errorf("%s is not in the zone %s yet", l.Name, zone)
	}
	return err
}

// chosenObstacle returns an error if the operator has chosen a zone for the link, and that zone has no way out.
func (l Link) chosenObstacle(c *Config) error {
	zone := c.ChosenZone(l)
	if zone == "" || c.MayForward(l, zone) {
		return nil
	}
	err := fmt.Errorf("you have chosen the zone %s for %s, and no policy lets that zone forward packets to the outside", zone, l.Name)
	if l.Owner == "" {
		return err
	}
	return fmt.Errorf(`%w; "ctl host check" prints the commands for one`, err)
}

// Read returns the runtime configuration of firewalld, or nil if the host does not use firewalld or after an error.
func Read(ctx context.Context) (c *Config, err error) {
	err = withFirewalld(ctx, func(b *bus) (err error) {
		c, err = b.readConfig(ctx)
		return err
	})
	return c, err
}
