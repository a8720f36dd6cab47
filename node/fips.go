package node

import (
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
)

// errNotFIPS returns the error for an action that needs a daemon in FIPS 140-3 mode.
func errNotFIPS(doing string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s: this daemon does not run in FIPS 140-3 mode", doing), rpc.FIPSHint)
}

// errNeedsFIPS returns the error for a node whose cluster requires FIPS 140-3 mode while its
// daemon does not run in it.
func errNeedsFIPS() error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition,
		"this node's swarm requires FIPS 140-3 mode, and this daemon does not run in it; its containers are not changed"), rpc.FIPSHint)
}

// needsFIPS reports whether this node's cluster requires FIPS 140-3 mode and its daemon does
// not run in it. The daemon then does not use the node's keys. On a locked manager, unfit
// returns false until the unlock.
func (n *Node) needsFIPS() bool {
	me, err := n.keys.Load()
	return err == nil && me.Settings.FIPS && !n.cfg.FIPS
}
