package keystore

import (
	"bytes"
	"crypto/ecdsa"
	"slices"
	"time"

	"github.com/skep-project/skep/ca"
)

// MaxFormer limits the former certificates of a node: monthly rotations for a year. The oldest one is dropped.
const MaxFormer = 12

// A FormerCertificate is the last certificate that a node had from a root that was rotated since. Only a swarm that
// was restored from a backup with that root accepts it.
type FormerCertificate struct {
	Key *ecdsa.PrivateKey
	// Leaf and Root are DER.
	Leaf, Root []byte
	IssuedAt   time.Time
}

// Credential returns a credential that trusts only the former root.
func (f FormerCertificate) Credential() (*ca.Credential, error) {
	return (&Node{Key: f.Key, Chain: [][]byte{f.Leaf}, Roots: [][]byte{f.Root}, IssuedAt: f.IssuedAt}).Credential()
}

// formerCertificates returns the former certificates of next, which replaces was.
func formerCertificates(was, next *Node) []FormerCertificate {
	old, oldRoot := was.issuer()
	now, root := next.issuer()
	switch {
	case old.Cluster != now.Cluster || old.Node != now.Node:
		return nil
	case oldRoot == nil || bytes.Equal(oldRoot, root):
		return was.Former
	}
	all := append([]FormerCertificate{{Key: was.Key, Leaf: was.Chain[0], Root: oldRoot, IssuedAt: was.IssuedAt}}, was.Former...)
	all = slices.DeleteFunc(all, func(f FormerCertificate) bool { return bytes.Equal(f.Root, root) })
	return all[:min(len(all), MaxFormer)]
}

// issuer returns the node's identity and the trusted root that signed its certificate, or nil if none did.
func (n *Node) issuer() (who ca.Identity, root []byte) {
	cred, err := n.Credential()
	if err != nil {
		return who, nil // save refuses such a node
	}
	for _, der := range n.Roots {
		if cred.SignedBy(ca.RootDigest(der)) {
			return cred.Identity, der
		}
	}
	return cred.Identity, nil
}

// formerBody is a FormerCertificate in the identity file.
type formerBody struct {
	SealedPKCS8 []byte    `json:"sealed_pkcs8"`
	Leaf        []byte    `json:"leaf"`
	Root        []byte    `json:"root"`
	IssuedAt    time.Time `json:"issued_at"`
}

func (s *Store) sealFormer(all []FormerCertificate) (out []formerBody, _ error) {
	for _, f := range all {
		key, err := s.sealKey(f.Key, aadFormer)
		if err != nil {
			return nil, err
		}
		out = append(out, formerBody{SealedPKCS8: key, Leaf: f.Leaf, Root: f.Root, IssuedAt: f.IssuedAt})
	}
	return out, nil
}

func (s *Store) openFormer(all []formerBody) (out []FormerCertificate, _ error) {
	for _, f := range all {
		key, err := s.openKey(f.SealedPKCS8, aadFormer)
		if err != nil {
			return nil, err
		}
		out = append(out, FormerCertificate{Key: key, Leaf: f.Leaf, Root: f.Root, IssuedAt: f.IssuedAt})
	}
	return out, nil
}
