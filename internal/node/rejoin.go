package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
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
func mayRejoin(ctx context.Context, life *member, token ca.Token) error {
	if life == nil {
		return nil
	}
	if _, ours := life.node.holder.Get().Roots.Find(token.Digest); !ours {
		return refuseIfMember(ctx, life)
	}
	// A node that has just joined or started has no confirmation yet.
	if life.awaitStatus(ctx, func(s session.Status) bool { return s.Confirmed }).Confirmed {
		return rpc.Refuse(errMember(), `it has a leader and needs no join ("ctl node promote" makes a worker a manager); `+
			"only if the swarm was restored on another host, stop the former managers and repeat the command")
	}
	return nil
}

// rejoin finds a manager of this node's own cluster at one of the remotes, renews the
// certificate there and saves the address. The node keeps its id, journal and containers.
// The agent decides whether it accepts this manager's assignments (see "Assignment order"
// in architecture.md).
func (n *Node) rejoin(ctx context.Context, token ca.Token, remotes []string) error {
	ctx, stop := context.WithTimeout(ctx, rejoinTimeout)
	defer stop()
	me, err := n.keys.Load()
	if err != nil {
		return fmt.Errorf("rejoin: %w", err)
	}
	var errs []error
	for _, remote := range remotes {
		err := n.rejoinAt(ctx, remote, token, me)
		if err == nil {
			n.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "rejoined the swarm through a manager", slog.String("addr", remote))
			return nil
		}
		errs = append(errs, fmt.Errorf("rejoin: manager %s: %w", remote, err))
		if errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err) {
			return errors.Join(errs...) // the others would refuse as well
		}
	}
	if err = errors.Join(errs...); errdefs.IsUnavailable(err) || errors.Is(err, client.ErrUnreachable) {
		return rpc.Refuse(err, `name another node that is a manager and has a leader; if there is none, "ctl info" on each manager shows the cause`)
	}
	return err
}

func (n *Node) rejoinAt(ctx context.Context, remote string, token ca.Token, me *keystore.Node) error {
	who, err := client.Probe(ctx, remote, token.Digest, n.cfg.Environment.dial())
	if err != nil {
		return err
	}
	key, err := n.keys.Pending()
	if err != nil {
		return err
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		return err
	}
	conn, err := rpc.Dial(remote, rpc.ClientTLS(n.holder, rpc.Peer{Node: who.Node, Keys: []ca.Digest{who.KeySHA256}}),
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
