package node

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/skep-project/skep/ca"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// trustVersion is the version of the newest trusted roots. Versions count within one history. A
// manager that is behind may send an older one later.
type trustVersion struct {
	history string
	count   uint64
}

// accepts reports whether desired is at least as new as t.
func (t trustVersion) accepts(desired *dispatchv1.DesiredNodeState) bool {
	return t.history != string(desired.GetHistory()) || desired.GetTrust() >= t.count
}

// onRoots updates the trusted roots. It renews the certificate if another root must sign
// it.
func (mem *member) onRoots(desired *dispatchv1.DesiredNodeState) {
	if len(desired.GetRoots()) == 0 {
		return
	}
	if err := mem.trustRoots(desired); err != nil {
		mem.node.cfg.Log.Warn("updating the trusted roots failed, keeping the previous ones", "err", err)
		return
	}
	root, err := ca.DigestFromBytes(desired.GetIssuer())
	if err == nil && !mem.node.holder.Get().SignedBy(root) {
		mem.renewer.RenewUnderRoot(root, time.Duration(desired.GetSpread()))
	}
}

// trustRoots saves the roots of desired before it uses them. It refuses roots that do not
// include the issuer of this node's certificate, because the node would lose contact to
// the managers.
func (mem *member) trustRoots(desired *dispatchv1.DesiredNodeState) error {
	roots, err := ca.ParseBundle(desired.GetRoots())
	if err != nil {
		return err
	}
	mem.mu.Lock()
	defer mem.mu.Unlock()
	if !mem.trust.accepts(desired) {
		return nil
	}
	mem.trust = trustVersion{history: string(desired.GetHistory()), count: desired.GetTrust()}
	held := mem.node.holder.Get()
	if held.Roots.Digest() == roots.Digest() {
		return nil
	}
	cred, err := held.WithRoots(roots)
	if err != nil {
		return fmt.Errorf("none of the roots that the swarm trusts signed this node's certificate: %w", err)
	}
	if string(held.Chain[0]) != string(mem.me.Chain[0]) {
		return nil // a renewal is being saved; the next session sends the roots again
	}
	next := *mem.me
	next.Roots = roots.DER()
	if err := mem.node.keys.Save(&next); err != nil {
		return err
	}
	mem.me = &next
	mem.node.holder.Set(cred)
	mem.reportTrust(roots)
	mem.node.cfg.Log.Info("trusted roots updated", slog.Int("roots", len(next.Roots)))
	return nil
}

// reportTrust reports the trusted roots to the managers.
func (mem *member) reportTrust(roots *ca.Bundle) {
	d := roots.Digest()
	mem.agent.SetTrustDigest(d[:])
}
