package rootca

import (
	"bytes"
	"slices"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// trustTimeout is the longest time for which connected nodes that do not trust the next
	// root delay its use. They can verify its certificates anyway, because the old root
	// cross-signed it.
	trustTimeout = time.Minute
	// renewalSpread is the time over which renewals are spread, for each node.
	renewalSpread = 5 * time.Millisecond
	// loginTimeout is the longest time for which a requested rotation waits for a login that it does not keep. Then the login ends with the previous root, and its
	// holder logs in again.
	loginTimeout = 10 * time.Minute
	// tokenOverlap is the time for which the old default join tokens stay valid after a
	// rotation.
	tokenOverlap = time.Hour
)

// A step is the next change of the cluster's record. The zero value changes nothing.
type step struct {
	// change edits a copy of the record. Nil means that there is nothing to do.
	change func(*modelv1.Cluster)
	// description describes the step in the log.
	description string
}

// plan returns the next step. Equal snapshots and times give equal steps.
func plan(snap *store.Snapshot, now time.Time) step {
	root := snap.Cluster().GetRoot()
	r := root.GetRotation()
	if r == nil {
		return dropUnpinnedRoots(root, now)
	}
	c := progress(snap, now)
	nanos := now.UnixNano()
	switch {
	case r.GetPhase() == phaseTrust && (c.untrusting == 0 || nanos >= r.GetPhaseAt()+int64(trustTimeout)):
		return step{description: "the new root signs certificates", change: func(cl *modelv1.Cluster) {
			r := cl.GetRoot().GetRotation()
			r.Phase, r.PhaseAt, r.Spread = phaseRenew, nanos, int64(renewalSpread)*int64(c.nodes)
			sign(cl.GetRoot(), r.GetTo())
		}}
	case r.GetPhase() == phaseTrust:
		return step{}
	case c.behind == 0:
		return finish(snap, r, c, now, modelv1.RootOutcome_ROOT_OUTCOME_DONE)
	case nanos >= r.GetDeadline() && r.GetOnStraggler() == modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE && c.quorum:
		return finish(snap, r, c, now, modelv1.RootOutcome_ROOT_OUTCOME_QUARANTINED)
	}
	return step{}
}

// finish ends a rotation. From then on only the signing root is trusted.
func finish(snap *store.Snapshot, r *modelv1.RootRotation, c count, now time.Time, outcome modelv1.RootOutcome) step {
	description := "the previous root is no longer trusted"
	until := lastPinExpiry(snap, r, now)
	if r.GetPhase() == phaseBack {
		description = "rotation aborted, the previous root stays"
		outcome = modelv1.RootOutcome_ROOT_OUTCOME_ABORTED
	}
	return step{description: description, change: func(cl *modelv1.Cluster) {
		root := cl.GetRoot()
		r := root.GetRotation()
		if r.GetPhase() != phaseBack {
			// Keep as many previous roots as the cross-signed chain covers.
			former := append([]*modelv1.FormerRoot{{Certificate: r.GetFrom().GetCertificate(), Cross: r.GetCross(), Until: until}}, root.GetFormer()...)
			root.Former = former[:min(len(former), len(root.GetVia())/2)]
			root.Ancestors = ancestorsAfter(root)
		}
		root.Certificates = root.GetCertificates()[:1]
		root.Trust++
		for _, s := range c.stragglers {
			if len(s.GetUser()) > 0 { // the user cannot renew any more
				s.Reason = "certificate of the previous root"
			}
		}
		root.Last = &modelv1.RootRotationEnd{Id: r.GetId(), Outcome: outcome, StartedAt: r.GetStartedAt(), EndedAt: now.UnixNano(),
			Stragglers: c.stragglers, LeftBehind: c.behind,
			Nodes: c.nodes, Trusting: c.trusting, Renewed: c.renewed, Users: c.users, UsersRenewed: c.usersRenewed}
		root.Rotation = nil
	}}
}

// ancestorsAfter returns the ancestors that a root has when its rotation has completed.
func ancestorsAfter(root *modelv1.RootCA) (all []*modelv1.RootLink) {
	r := root.GetRotation()
	for _, link := range root.GetAncestors() {
		all = append(all, &modelv1.RootLink{Certificate: link.GetCertificate(), Cross: link.GetCross(), KeepsUsers: link.GetKeepsUsers() && r.GetKeepsUsers()})
	}
	all = append(all, &modelv1.RootLink{Certificate: r.GetFrom().GetCertificate(), Cross: r.GetCross(), KeepsUsers: r.GetKeepsUsers()})
	return all[max(0, len(all)-ca.MaxAncestors):]
}

// lastPinExpiry returns the time at which the last join token that pins the old root expires.
func lastPinExpiry(snap *store.Snapshot, r *modelv1.RootRotation, now time.Time) int64 {
	pin := ca.RootDigest(r.GetFrom().GetCertificate())
	until := int64(0)
	if !snap.Cluster().GetSpec().GetNoStandingTokens() {
		until = now.Add(tokenOverlap).UnixNano()
	}
	for t := range snap.Tokens() {
		if t.GetEnd() == 0 && bytes.Equal(t.GetRoot(), pin[:]) {
			until = max(until, t.GetExpiresAt())
		}
	}
	return until
}

// dropUnpinnedRoots removes previous roots that no valid token pins. It keeps a root if an older one
// is still pinned, because the chain to the older one contains it.
func dropUnpinnedRoots(root *modelv1.RootCA, now time.Time) step {
	keep := len(root.GetFormer())
	for keep > 0 && root.GetFormer()[keep-1].GetUntil() <= now.UnixNano() {
		keep--
	}
	if keep == len(root.GetFormer()) {
		return step{}
	}
	return step{description: "no join token pins the previous root, deleting it", change: func(c *modelv1.Cluster) {
		root := c.GetRoot()
		root.Former = slices.Clip(root.GetFormer()[:keep])
		formers := ca.ParseCrossChain(root.GetVia())
		root.Via = ca.CrossChain(formers[:min(keep, len(formers))])
	}}
}
