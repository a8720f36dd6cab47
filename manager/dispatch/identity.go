package dispatch

import (
	"bytes"
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// This file has the leader's decision which machine has the identity of a node. The boot id in the node's status names
// that machine, the holder. A message with another boot id is a claim: the host was restarted, or it has a clone. The
// holder keeps the identity while it answers. claim.go has the part of the other managers.

// maxClaimants limits the machines that the leader remembers for a node. A further one replaces the oldest.
const maxClaimants = 8

var (
	// cloneWaitTicks is how long the holder must be silent until a known clone gets the identity.
	cloneWaitTicks = ticks(clusterspec.CloneWait)
	// cloneGoneTicks is how long a clone must be silent until the status no longer names it.
	cloneGoneTicks = ticks(2 * time.Minute)
)

// A claimant is a machine whose claim the leader has refused.
type claimant struct {
	boot []byte
	// firstClaim is a tick.
	firstClaim int
	// isClone is true if the machine and the holder have run at the same time.
	isClone bool
}

func (l *lease) claimant(boot []byte) *claimant {
	if i := slices.IndexFunc(l.claimants, func(c *claimant) bool { return bytes.Equal(c.boot, boot) }); i >= 0 {
		return l.claimants[i]
	}
	return nil
}

// isClaim reports whether a boot id is not that of the holder in a status. Before its first session, a node has no holder.
func isClaim(s *modelv1.NodeStatus, boot []byte) bool {
	return len(s.GetBoot()) > 0 && !bytes.Equal(s.GetBoot(), boot)
}

// describeClaim adds to r what the leader needs to judge a claim. It adds to l what the machine has sent with earlier claims.
// The caller holds agg.mu.
func (agg *aggregator) describeClaim(node id.ID, l *dispatchv1.Liveness, r *livenessReport) {
	ls := agg.leases.nodes[node]
	if ls == nil || !isClaim(ls.status, r.boot) {
		return
	}
	r.description = l.GetDescription()
	snap := agg.cfg.Store.Snapshot()
	holder := cmp.Or(ls.description, snap.Node(node).GetDescription())
	r.otherAddress = hostsDiffer(r.description.GetAddress(), holder.GetAddress()) ||
		hostsDiffer(observedHost(r.address), observedHost(ls.status.GetObservedAddress()))
	r.exclusiveMayRun = mayRunExclusiveTask(snap, node)
	r.fromLeader = node == agg.cfg.Self && bytes.Equal(r.boot, agg.cfg.Hello().GetBoot())
}

// hostsDiffer reports whether two hosts are known and not the same. For example, a machine has no description until its
// container runtime answers.
func hostsDiffer(a, b string) bool { return a != "" && b != "" && a != b }

// observedHost returns the host from which a session came, or "" if that does not tell machines apart.
func observedHost(address string) string {
	host := rpc.HostOf(address)
	if ip, err := netip.ParseAddr(host); err != nil || ip.IsLoopback() {
		return ""
	}
	return host
}

// holderAnswers reports whether the holder keeps the identity against the claim r. The more a claim looks like that of a
// clone, the longer the holder may be silent.
func (l *leases) holderAnswers(ls *lease, r livenessReport) bool {
	silence := l.tickCount - ls.lastHeartbeat
	switch {
	case r.fromLeader: // raft has already chosen this machine
		return false
	case r.otherAddress && r.exclusiveMayRun: // the machine would report the task as ended, and its successor would start
		return true
	case ls.isKnownClone(r): // it must not take over with old data each time that the original restarts
		return silence < cloneWaitTicks
	case r.otherAddress:
		return ls.state != modelv1.NodeState_NODE_STATE_DOWN && (silence < l.leaseOf(ls.status) || l.tickCount < ls.aliveUntil)
	default: // almost always a restart
		return ls.live && ls.state == modelv1.NodeState_NODE_STATE_READY
	}
}

// isKnownClone reports whether the machine of r has run at the same time as a holder. After a reboot, only its address shows
// that. It does not matter any more if the machine has a newer certificate, for example because an operator has accepted it.
func (l *lease) isKnownClone(r livenessReport) bool {
	if r.certGeneration > l.status.GetShown() {
		return false
	}
	c, host := l.claimant(r.boot), observedHost(r.address)
	atCloneAddress := host == observedHost(l.status.GetTwinAddress()) && hostsDiffer(host, observedHost(l.status.GetObservedAddress()))
	return c != nil && c.isClone || bytes.Equal(r.boot, l.status.GetTwinBoot()) || atCloneAddress
}

// refuseClaim remembers the machine of r, and adds it to the status once it is known as a clone. That needs a heartbeat of
// the holder well after the first claim, because the last heartbeats before a restart can arrive late.
func (l *leases) refuseClaim(ls *lease, r livenessReport) {
	if r.ended {
		return
	}
	c := ls.claimant(r.boot)
	if c == nil {
		c = &claimant{boot: r.boot, firstClaim: l.tickCount}
		ls.claimants = append(ls.claimants[max(0, len(ls.claimants)+1-maxClaimants):], c)
	}
	c.isClone = c.isClone || ls.lastHeartbeat >= c.firstClaim+l.leaseTicks/2
	if !ls.isKnownClone(r) {
		ls.claimedUntil = l.tickCount + l.leaseTicks/2 // covers the pause between two sessions of the machine
	}
	named := ls.status.GetTwinBoot()
	replaces := !bytes.Equal(named, r.boot) && l.tickCount-ls.lastCloneClaim >= l.leaseTicks/2 // for example after a reboot of the clone
	if c.isClone && (len(named) == 0 || replaces) {
		s := cloneStatus(ls.status)
		s.TwinBoot, s.TwinAddress = r.boot, r.address
		s.Message = cloneWarning(s)
		l.set(ls, s)
	}
	if bytes.Equal(r.boot, ls.status.GetTwinBoot()) {
		ls.lastCloneClaim = l.tickCount
	}
}

// forgetClone removes a clone from the status if it is silent, or if it becomes the holder with the heartbeat r.
func (l *leases) forgetClone(ls *lease, r livenessReport) {
	ls.claimants = slices.DeleteFunc(ls.claimants, func(c *claimant) bool { return bytes.Equal(c.boot, r.boot) })
	clone := ls.status.GetTwinBoot()
	if len(clone) > 0 && (bytes.Equal(clone, r.boot) || l.tickCount-ls.lastCloneClaim > cloneGoneTicks) {
		s := cloneStatus(ls.status)
		s.Message, s.TwinBoot, s.TwinAddress = r.announcement(), nil, ""
		l.set(ls, s)
	}
}

// cloneWarning returns the message for a status that names a clone, and "" for any other.
func cloneWarning(s *modelv1.NodeStatus) string {
	if len(s.GetTwinBoot()) == 0 {
		return ""
	}
	return fmt.Sprintf("two machines use this node's identity: the machine at %s (boot %.4x) keeps it, and the machine at %s (boot %.4x) is refused as a clone; "+
		`shut the clone down, or run "ctl swarm leave --force" on it`,
		rpc.HostOf(s.GetObservedAddress()), s.GetBoot(), rpc.HostOf(s.GetTwinAddress()), s.GetTwinBoot())
}
