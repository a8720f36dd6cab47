package node

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/session"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
)

// rejoinTimeout limits an attempt to rejoin.
const rejoinTimeout = 30 * time.Second

// mayRejoin returns an error if this node may not join. A member may join again only
// with a token of its own cluster and while no leader confirms its session. This is how an operator
// gives it the new address of a manager. A manager without a quorum keeps its sessions open.
func mayRejoin(ctx context.Context, life *member, token ca.Token, remotes []string) error {
	if life == nil {
		return nil
	}
	if v := life.snapshot(); v.clone != "" { // it would return with the identity of the original
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "this machine is a clone of a node of a swarm"),
			`to make it a node of its own, run "ctl swarm leave --force" and repeat the command`)
	}
	if !life.node.knowsRoot(token.Digest) {
		return life.refuseUnknownRoot(ctx, token, remotes)
	}
	// A node that has just joined or started has no confirmation yet.
	if life.awaitStatus(ctx, func(s session.Status) bool { return s.Confirmed }).Confirmed {
		return rpc.Refuse(errMember(), `it has a leader and needs no join ("ctl node promote" makes a worker a manager); `+
			"only if the swarm was restored on another host, stop the former managers and repeat the command")
	}
	return nil
}

// knowsRoot reports whether this node trusts a root, or has a former certificate from it.
func (n *Node) knowsRoot(root ca.Digest) bool {
	if _, trusted := n.holder.Get().Roots.Find(root); trusted {
		return true
	}
	me, err := n.keys.Load()
	return err == nil && slices.ContainsFunc(me.Former, func(f keystore.FormerCertificate) bool { return ca.RootDigest(f.Root) == root })
}

// refuseUnknownRoot returns the error for a token whose root this node does not know. It asks the remotes whether the
// token belongs to another swarm or to another root of this one.
func (mem *member) refuseUnknownRoot(ctx context.Context, token ca.Token, remotes []string) error {
	ctx, stop := context.WithTimeout(ctx, findManagersTimeout)
	defer stop()
	ownSwarm := func(remote string) bool {
		who, _, err := client.Probe(ctx, remote, token.Digest, mem.node.cfg.Environment.dial())
		return err == nil && who.Cluster == mem.identity.Cluster
	}
	if !mem.agent.Status().Session.Confirmed && slices.ContainsFunc(remotes, ownSwarm) {
		return errOtherRoot()
	}
	return refuseIfMember(ctx, mem)
}

// errOtherRoot returns the error of a node that cannot prove its identity to a manager of its own swarm.
func errOtherRoot() error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition,
		"this node has no certificate from the present root CA of its swarm: the root was rotated after the restored backup, or while this node was away"),
		`run "ctl swarm leave --force", which removes its containers but not its volumes, and repeat the command`)
}

// rejoinCredential returns the credential with which this node and the manager with the given chain verify each other.
// It prefers one that trusts the manager's own root, because a manager also shows a path from roots that it no longer
// accepts.
//
// A former root may have been rotated because its key was exposed, and a join command with an old token may still be in
// a script. So the node returns to a former root only with trustFormer.
func rejoinCredential(me *keystore.Node, chain []*x509.Certificate, trustFormer bool) (*ca.Credential, error) {
	current, err := me.Credential()
	if err != nil {
		return nil, err
	}
	all := []*ca.Credential{current}
	for _, f := range me.Former {
		cred, err := f.Credential()
		if err != nil {
			return nil, err
		}
		all = append(all, cred)
	}
	for _, shown := range [][]*x509.Certificate{chain[:1], chain} {
		i := slices.IndexFunc(all, func(cred *ca.Credential) bool {
			_, err := cred.Roots.Verify(shown, time.Now())
			return err == nil || errors.Is(err, ca.ErrClock) // the handshake checks the time
		})
		switch {
		case i == 0 || i > 0 && trustFormer:
			return all[i], nil
		case i > 0:
			return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition,
				"it has a root CA that the swarm has replaced by a rotation; anyone with the key of that root can act as a manager"),
				`if you have restored a backup from before the rotation, repeat the command with --trust-former-root; when all nodes are back, run "ctl swarm ca --rotate"`)
		}
	}
	return nil, errOtherRoot()
}

// rejoin finds a manager of this node's own cluster at one of the remotes, renews the
// certificate there and saves the address. The node keeps its id, journal and containers.
// The agent decides whether it accepts this manager's assignments (see "Assignment order"
// in ordering-rules.md).
func (n *Node) rejoin(ctx context.Context, token ca.Token, remotes []string, trustFormer bool) error {
	ctx, stop := context.WithTimeout(ctx, rejoinTimeout)
	defer stop()
	me, err := n.keys.Load()
	if err != nil {
		return fmt.Errorf("rejoin: %w", err)
	}
	var errs []error
	for _, remote := range remotes {
		err := n.rejoinAt(ctx, remote, token, me, trustFormer)
		if err == nil {
			n.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "rejoined the swarm through a manager", slog.String("addr", remote))
			return nil
		}
		errs = append(errs, fmt.Errorf("rejoin: manager %s: %w", remote, err))
		if errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err) {
			return errors.Join(errs...) // the others would refuse as well
		}
	}
	if err = errors.Join(errs...); !errdefs.IsFailedPrecondition(err) && (errdefs.IsUnavailable(err) || errors.Is(err, client.ErrUnreachable)) {
		return rpc.Refuse(err, `name another node that is a manager and has a leader; if there is none, "ctl info" on each manager shows the cause`)
	}
	return err
}

func (n *Node) rejoinAt(ctx context.Context, remote string, token ca.Token, me *keystore.Node, trustFormer bool) error {
	who, chain, err := client.Probe(ctx, remote, token.Digest, n.cfg.Environment.dial())
	if err != nil {
		return err
	}
	shown, err := rejoinCredential(me, chain, trustFormer)
	if err != nil {
		return err
	}
	var holder ca.Holder // only this connection uses a former certificate
	holder.Set(shown)
	key, err := n.keys.Pending()
	if err != nil {
		return err
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		return err
	}
	conn, err := rpc.Dial(remote, rpc.ClientTLS(&holder, rpc.Peer{Node: who.Node, Keys: []ca.Digest{who.KeySHA256}}),
		rpc.WithDialer(n.cfg.Environment.dial())...)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // its one call has ended
	resp, err := cav1.NewAuthorityClient(conn).Renew(ctx, &cav1.RenewRequest{Csr: csr, Token: token.Reveal()})
	if err != nil {
		return err
	}
	if resp.GetIssued() == nil {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "an operator must accept node %s first", n.holder.Get().Identity.Node)
	}
	cred, err := client.Accept(resp.GetIssued(), key)
	if err != nil {
		return err
	}
	if old := n.holder.Get().Identity; cred.Identity.Cluster != old.Cluster || cred.Identity.Node != old.Node {
		return fmt.Errorf("it issued a certificate for node %s to node %s: %w", cred.Identity.Node, old.Node, errdefs.ErrDataLoss)
	}
	f := me.Settings
	f.GivenManagers, f.ListedAt = withManager(resp.GetIssued().GetManagers(), who, remote), time.Now()
	n.setNextWireGuardKey(&f)
	return n.saveIdentity(cred, key, f)
}

// withManager returns the manager list with an entry for the manager at remote. That manager
// may not know this address itself.
func withManager(list *cav1.ManagerList, who ca.Identity, remote string) *cav1.ManagerList {
	out := &cav1.ManagerList{Managers: list.GetManagers()}
	for _, m := range out.GetManagers() {
		if m.GetAddress() == remote && bytes.Equal(m.GetNode(), who.Node.Bytes()) {
			return out
		}
	}
	out.Managers = append(out.Managers, &cav1.Manager{Node: who.Node.Bytes(), Address: remote, Keys: [][]byte{who.KeySHA256[:]}})
	return out
}
