package clitest

import (
	"bytes"
	"context"
	"time"

	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager"
	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/auditor"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/identity"
	"github.com/skep-project/skep/manager/keys/compromise"
	"github.com/skep-project/skep/manager/keys/rootca"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// certificates has the state of the CA that is not in the store.
type certificates struct {
	// credential is the one of dev01. The other nodes have only the records of their certificates.
	credential ca.Holder
	// remote is the listener of dev01 for clients on the network, after the first call of Client.
	remote *bufconn.Listener
}

// startAuthority connects the real CA and the audit trail. It creates keys only if the swarm has Config.CA.
func (s *Swarm) startAuthority(api *control.Config) {
	registry := identity.NewRegistry(s.DB)
	signer := must(authority.New(authority.Config{Members: registry, Self: api.Self, Log: discard}))
	roots := manager.RootMaker{Authority: signer}
	api.Users, api.Roots, api.Managers = signer, roots, identity.ManagerList
	api.SignCheckpoint = func(root *modelv1.RootCA, p audit.Purpose, seal *audit.Seal) error {
		return seal.Sign(p, root.GetCertificates(), sealed.NewSecret(root.GetKey()))
	}
	s.DB.Attribute(auditor.InitiatorOf)
	if !s.cfg.CA {
		return
	}
	c := proto.CloneOf(s.Snapshot().Cluster())
	root, key, err := issue.NewRoot(id.Of(c.GetId()), time.Now())
	c.History, c.Root = c.GetId(), &modelv1.RootCA{Certificates: [][]byte{must(root, err)}, Key: key.Reveal()}
	s.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	if err := s.renewCertificates(s.ctx); err != nil {
		s.Fatal(err)
	}
	s.running.Go(func() { _ = registry.Run(s.ctx, discard) }) // it ends with the test
	s.every(5, s.renewCertificates)
	s.every(5, s.replaceDataKey)
	s.every(5, func(ctx context.Context) error { return rootca.Step(ctx, s.DB, discard) })
	s.every(5, compromise.New(compromise.Config{DB: s.DB, Log: discard, Revoke: control.RevokeToken, Rotate: roots.Prepare}).Step)
}

// trustedRoots returns the digest of the roots that a ready node trusts.
func (s *Swarm) trustedRoots() []byte {
	roots, err := ca.ParseBundle(s.Snapshot().Cluster().GetRoot().GetCertificates())
	if err != nil {
		return nil
	}
	digest := roots.Digest()
	return digest[:]
}

// renewCertificates lets each ready node follow the roots of the swarm.
func (s *Swarm) renewCertificates(ctx context.Context) error {
	snap, trusted := s.Snapshot(), s.trustedRoots()
	signer := store.Signer(snap.Cluster().GetRoot())
	for n := range snap.Nodes() {
		node := id.Of(n.GetId())
		isCurrent := bytes.Equal(n.GetCurrent().GetIssuer(), signer[:]) && bytes.Equal(n.GetDescription().GetTrusts(), trusted)
		if isCurrent || !isReady(snap, node) {
			continue
		}
		if _, err := s.DB.Update(ctx, nil, func(tx *store.Tx) error { return s.certify(tx, node, time.Now()) }); err != nil {
			return err
		}
		if err := s.Raft.Do(s.observation(node[15], n.GetStatus())); err != nil {
			return err
		}
	}
	return nil
}

// RenewAt gives dev01 a certificate that was issued at another time, as on a host with a wrong clock.
func (s *Swarm) RenewAt(at time.Time) {
	must(s.DB.Update(s.ctx, nil, func(tx *store.Tx) error { return s.certify(tx, swarmtest.Num(1), at) }))
}

// certify gives a node a new key, and a certificate of the root that signs.
func (s *Swarm) certify(tx *store.Tx, node id.ID, at time.Time) (err error) {
	c, n := tx.Cluster(), proto.CloneOf(tx.Node(node))
	if n == nil {
		return nil
	}
	issuer := must(must(issue.New(c.GetRoot().GetCertificates(), sealed.NewSecret(c.GetRoot().GetKey()))).WithCrossChain(c.GetRoot().GetVia()))
	key := must(ca.NewKey())
	csr := must(ca.NewCSR(key))
	p := ca.Profile{Cluster: id.Of(c.GetId()), Node: node, Role: n.GetRole(), Generation: n.GetCurrent().GetGeneration() + 1, Lifetime: ca.Lifetime(n.GetRole(), c.GetSpec())}
	if n.Current, err = issuer.Prepare(p, must(ca.ParseCSR(csr)), at); err != nil {
		return err
	}
	if node == swarmtest.Num(1) {
		s.credential.Set(must(ca.NewCredential(must(issuer.Sign(p.Cluster, node, n.GetCurrent(), csr)), key, issuer.Roots(), time.Now())))
	}
	return tx.PutNode(n)
}

// replaceDataKey stands in for the rotation of a stale data key, which needs the logs of real managers.
func (s *Swarm) replaceDataKey(ctx context.Context) error {
	if c := s.Snapshot().Cluster(); c.GetDataKey().GetStale() < store.ActiveKey(c) {
		return nil
	}
	_, err := s.DB.Update(ctx, nil, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		c.DataKey.Active, c.DataKey.Settled = c.GetDataKey().GetStale()+1, true
		return tx.PutCluster(c)
	})
	return err
}
