package compromise

import (
	"bytes"
	"crypto/sha256"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxKnownAccess limits the digests that the cluster keeps from all recoveries. The oldest ones are forgotten.
	maxKnownAccess = 256
	// maxExposedSecrets limits the secrets that the cluster's record lists for a worker. A worker with more counts as a node
	// that knows every secret.
	maxExposedSecrets = 500
)

// recordsExposure reports whether the cluster may store what the compromised nodes know.
func recordsExposure(c *modelv1.Cluster) bool {
	return featurelevel.OfCluster(c) >= featurelevel.Seventh
}

// WorkerExposure returns the secrets of a node that has certainly never been a manager. For any other node it returns nil.
func WorkerExposure(snap *store.Snapshot, n *modelv1.Node) *modelv1.NodeExposure {
	if n == nil || n.GetRole() == modelv1.Role_ROLE_MANAGER || n.GetSpec().GetRole() == modelv1.Role_ROLE_MANAGER {
		return nil
	}
	e := snap.Exposure(n)
	if e.GetWasManager() || e.GetIncomplete() || len(e.GetSecrets()) > maxExposedSecrets {
		return nil
	}
	return e
}

// signers returns the roots that sign now or take part in a rotation, with their external CAs.
func signers(r *modelv1.RootCA) []*modelv1.RootKey {
	current := &modelv1.RootKey{External: r.GetExternal()}
	if len(r.GetCertificates()) > 0 {
		current.Certificate = r.GetCertificates()[0]
	}
	return []*modelv1.RootKey{current, r.GetRotation().GetFrom(), r.GetRotation().GetTo()}
}

// accessDigest identifies the access to an external CA without revealing its key, which has at least 128 bits. The address has
// no part in it, because another address can lead to the same server. Access without a key is identified by the root.
func accessDigest(c *modelv1.Cluster, root *modelv1.RootKey, authKey []byte) []byte {
	kind, value := "skep external CA key\x00", authKey
	if len(authKey) == 0 {
		kind, value = "skep external CA without key\x00", root.GetCertificate()
	}
	digest := sha256.Sum256(slices.Concat([]byte(kind), c.GetId(), value))
	return digest[:]
}

// noteKnownAccess records in c, a copy that the caller owns, that the compromised managers know the present settings of the
// external CAs. They learn each change until the data key is replaced. They can also always ask without a key.
func noteKnownAccess(c *modelv1.Cluster) {
	x := c.GetCondemnation()
	mayBeManager := func(n *modelv1.Condemned) bool { return n.GetExposure() == nil }
	if !recordsExposure(c) || !slices.ContainsFunc(x.GetNodes(), mayBeManager) {
		return
	}
	for _, root := range signers(c.GetRoot()) {
		for _, at := range root.GetExternal() {
			x.KnownAccess = withDigests(x.GetKnownAccess(), accessDigest(c, root, nil), accessDigest(c, root, at.GetAuthKey()))
		}
	}
}

// withDigests returns a list that ends with the given digests and has each digest once.
func withDigests(list [][]byte, digests ...[]byte) [][]byte {
	list = slices.Clone(list)
	for _, d := range digests {
		list = append(slices.DeleteFunc(list, func(have []byte) bool { return bytes.Equal(have, d) }), d)
	}
	return list[max(0, len(list)-maxKnownAccess):]
}

// ExposedCAs returns the configured external CAs at which a compromised manager can still get certificates.
func ExposedCAs(c *modelv1.Cluster) (exposed []*modelv1.ExposedCA) {
	known := slices.Concat(c.GetCondemned().GetKnownAccess(), c.GetCondemnation().GetKnownAccess())
	for _, root := range signers(c.GetRoot()) {
		for _, at := range root.GetExternal() {
			digest := accessDigest(c, root, at.GetAuthKey())
			isKnown := slices.ContainsFunc(known, func(d []byte) bool { return bytes.Equal(d, digest) })
			isListed := slices.ContainsFunc(exposed, func(e *modelv1.ExposedCA) bool { return e.GetUrl() == at.GetUrl() })
			if isKnown && !isListed {
				exposed = append(exposed, &modelv1.ExposedCA{Url: at.GetUrl(), WithoutKey: len(at.GetAuthKey()) == 0})
			}
		}
	}
	return exposed
}

// WithoutExposure returns the compromised nodes without the names of their secrets, which only admins may see.
func WithoutExposure(nodes []*modelv1.Condemned) (out []*modelv1.Condemned) {
	for _, n := range nodes {
		out = append(out, &modelv1.Condemned{Node: n.GetNode(), Name: n.GetName(), Remove: n.GetRemove()})
	}
	return out
}
