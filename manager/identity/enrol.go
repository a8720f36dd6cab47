// Package identity keeps the identities of nodes and users in the cluster's state.
//
// Registry records enrollments and renewals for ca/authority. Authorizer checks
// certificates for internal/rpc against these records. ManagerList returns the managers
// to which agents and clients may connect. The package signs nothing.
//
// Invariant: authorization depends on a snapshot of the store. From a certificate it uses
// only the id of the node or user, the generation and the key.
package identity

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// Registry records enrollments and renewals in the store.
type Registry struct{ db *store.DB }

// NewRegistry returns the Registry of a cluster.
func NewRegistry(db *store.DB) *Registry { return &Registry{db: db} }

// Cluster returns the parts of the cluster object that the authority needs.
func (reg *Registry) Cluster(context.Context) (authority.Cluster, error) {
	c := reg.db.Snapshot().Cluster()
	if c == nil {
		return authority.Cluster{}, fmt.Errorf("this manager has no cluster yet: %w", errdefs.ErrUnavailable)
	}
	cluster, err := id.FromBytes(c.GetId())
	if err != nil {
		return authority.Cluster{}, fmt.Errorf("cluster: %w", err)
	}
	out := authority.Cluster{
		ID: cluster, Roots: c.GetRoot().GetCertificates(), Key: sealed.NewSecret(c.GetRoot().GetKey()), Spec: c.GetSpec(),
		WorkerToken: sealed.NewSecret(c.GetWorkerToken()), ManagerToken: sealed.NewSecret(c.GetManagerToken()),
	}
	out.CrossChain, out.External = c.GetRoot().GetVia(), c.GetRoot().GetExternal()
	for _, f := range c.GetRoot().GetFormer() {
		if reg.db.Snapshot().Now().UnixNano() < f.GetUntil() {
			out.PreviousRoots = append(out.PreviousRoots, ca.RootDigest(f.GetCertificate()))
		}
	}
	if reg.db.Snapshot().Now().UnixNano() < c.GetPreviousUntil() {
		out.PreviousWorkerToken = sealed.NewSecret(c.GetPreviousWorkerToken())
		out.PreviousManagerToken = sealed.NewSecret(c.GetPreviousManagerToken())
	}
	out.FIPS = c.GetFips()
	return out, nil
}

// Managers returns the current list of managers.
func (reg *Registry) Managers() *cav1.ManagerList { return ManagerList(reg.db.Snapshot()) }

// signable reports whether a record is for the root that signs now.
func signable(tx *store.Tx, record *modelv1.Certificate) bool {
	signer := store.Signer(tx.Cluster().GetRoot())
	return bytes.Equal(record.GetIssuer(), signer[:])
}

// reissueCertificate records the next certificate for the same key, because the root of the
// current one has been replaced. The node's previous certificate stays in the record.
func reissueCertificate(tx *store.Tx, n *modelv1.Node, prepare authority.Prepare) (*modelv1.Certificate, error) {
	was := n.GetCurrent()
	record, err := prepare(id.Of(n.GetId()), was.GetRole(), was.GetGeneration()+1, time.Now())
	if err != nil {
		return nil, err
	}
	n = proto.CloneOf(n)
	n.Current = record
	return record, tx.PutNode(n)
}

// presentedCertificate returns a record of the certificate that a caller presented.
func presentedCertificate(who ca.Identity) *modelv1.Certificate {
	return &modelv1.Certificate{
		Generation: who.Generation, KeySha256: who.KeySHA256[:], Role: who.Role,
		NotBefore: who.NotBefore.UnixNano(), NotAfter: who.NotAfter.UnixNano(),
	}
}

// keepIdentityHint is the hint for a node that gets its next certificate only with a join token.
const keepIdentityHint = `run "ctl swarm join" on that node with a token of the swarm: the node keeps its id and its containers`

// errNewerThanRecord returns the error for a certificate that is newer than its record, even
// after a barrier.
func errNewerThanRecord(who ca.Identity, n *modelv1.Node) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrUnauthenticated,
		"certificate of node %s has generation %d, but its record has only %d: the swarm was restored from an older state",
		who.Node, who.Generation, n.GetCurrent().GetGeneration()),
		keepIdentityHint)
}

func errSuperseded(who ca.Identity) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrUnauthenticated,
		"certificate of node %s, generation %d: it was replaced by a newer one", who.Node, who.Generation),
		`if this host was copied or restored from a backup, leave and join again: "ctl swarm leave", then "ctl swarm join"`)
}

func errRevoked(n *modelv1.Node) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "the certificates of node %s were revoked at %s", id.Of(n.GetId()),
		time.Unix(0, n.GetRevokedAt()).UTC().Format(time.RFC3339)),
		`approve its request for a new certificate with "ctl node accept", or leave and join again: "ctl swarm leave --force", then "ctl swarm join"`)
}

func errRemoved(node id.ID) error {
	why := fmt.Sprintf("node %s was removed from the swarm", node)
	return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "%s", why),
		`leave and join again: "ctl swarm leave --force", then "ctl swarm join"`,
		&rpcv1.MustRejoin{Reason: why})
}

// ManagerList returns the managers to which agents may connect, as of snap and ordered by
// node id. These are the voters with an address, without witnesses. The index is that of
// the snapshot, so the list with the highest index is the newest.
func ManagerList(snap *store.Snapshot) *cav1.ManagerList {
	list := &cav1.ManagerList{Index: snap.Index(), History: snap.Cluster().GetHistory()}
	for m := range snap.Members() {
		if !m.GetVoter() || m.GetAddress() == "" || store.IsWitness(m) {
			continue
		}
		node, err := id.FromBytes(m.GetNode())
		if err != nil {
			continue // apply rejects such members
		}
		n := snap.Node(node)
		entry := &cav1.Manager{Node: m.GetNode(), Address: m.GetAddress()}
		for _, c := range []*modelv1.Certificate{n.GetCurrent(), n.GetPrevious()} {
			if k := c.GetKeySha256(); len(k) > 0 {
				entry.Keys = append(entry.Keys, k)
			}
		}
		list.Managers = append(list.Managers, entry)
	}
	slices.SortFunc(list.Managers, func(a, b *cav1.Manager) int {
		return cmp.Or(bytes.Compare(a.GetNode(), b.GetNode()), cmp.Compare(a.GetAddress(), b.GetAddress()))
	})
	return list
}
