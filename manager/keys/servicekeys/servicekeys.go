// Package servicekeys keeps the CA of the services in the cluster's record: it creates, replaces and deletes its keys.
//
// Package ca/serviceca has the rules, and package manager/workload signs.
//
// Invariant: a rotation is one entry. It has the times of all later steps, so that none waits for a leader.
package servicekeys

import (
	"context"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Ensure creates the CA unless the swarm has one.
func Ensure(ctx context.Context, db *store.DB) error {
	if db.Snapshot().Cluster().GetServiceCa() != nil {
		return nil
	}
	keys, err := serviceca.NewKeys(time.Now())
	if err != nil {
		return err
	}
	_, err = db.Update(ctx, nil, func(tx *store.Tx) error {
		if tx.Cluster().GetServiceCa() != nil {
			return nil
		}
		return Rotate(tx, keys, false)
	})
	return err
}

// Rotate adds keys, or with immediate replaces all others.
func Rotate(tx *store.Tx, keys serviceca.Keys, immediate bool) (err error) {
	c := proto.CloneOf(tx.Cluster())
	expiry, reserve := identityspec.Lifetimes(c.GetSpec().GetServiceCerts(), nil)
	r := serviceca.Rotation{At: time.Now(), Immediate: immediate, Expiry: expiry, Longest: max(expiry, reserve)}
	for revision := range tx.Base().AllRevisions() {
		r.Longest = max(r.Longest, time.Duration(revision.GetTemplate().GetIdentity().GetExpiry()))
	}
	if c.ServiceCa, err = serviceca.Rotate(c.GetServiceCa(), keys, r); err != nil {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "rotate the CA of the services: %v", err)
	}
	return tx.PutCluster(c)
}

// Prune deletes the keys that no longer sign or are no longer trusted. The leader calls it repeatedly.
func Prune(ctx context.Context, db *store.DB) error {
	pruned := func(c *modelv1.Cluster) (next *modelv1.ServiceCA, differs bool) {
		if c.GetServiceCa() == nil {
			return nil, false
		}
		next = serviceca.Prune(c.GetServiceCa(), time.Now())
		return next, !proto.Equal(next, c.GetServiceCa())
	}
	if _, differs := pruned(db.Snapshot().Cluster()); !differs {
		return nil
	}
	_, err := db.Update(ctx, nil, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		c.ServiceCa, _ = pruned(c)
		return tx.PutCluster(c)
	})
	return err
}
