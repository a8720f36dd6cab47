package dockerapi

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/ca"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A trust contains the root certificates of the swarm. To show the progress of a new root, clients count the
// nodes that trust the same roots as the swarm, and those with a certificate of the same issuer.
type trust struct {
	swarm  swarm.TLSInfo
	roots  *ca.Bundle // nil if they are not known
	digest ca.Digest  // of roots
}

// newTrust returns the trust in the given DER certificates, of which the first one signs.
func newTrust(roots [][]byte) trust {
	bundle, err := ca.ParseBundle(roots)
	if err != nil { // none: the managers store only valid ones
		return trust{}
	}
	var b bytes.Buffer
	for _, der := range roots {
		_ = pem.Encode(&b, &pem.Block{Type: "CERTIFICATE", Bytes: der}) // writing to a buffer cannot fail
	}
	t := trust{swarm: swarm.TLSInfo{TrustRoot: b.String()}, roots: bundle, digest: bundle.Digest()}
	if signer, ok := bundle.Find(ca.RootDigest(roots[0])); ok {
		setIssuer(&t.swarm, signer)
	}
	return t
}

// of returns the roots that a node trusts, and the issuer of its certificate, as far as they are roots of
// the swarm.
func (t trust) of(n *modelv1.Node) (out swarm.TLSInfo) {
	if t.roots == nil {
		return out
	}
	if bytes.Equal(n.GetDescription().GetTrusts(), t.digest[:]) {
		out.TrustRoot = t.swarm.TrustRoot
	}
	if digest, err := ca.DigestFromBytes(n.GetCurrent().GetIssuer()); err == nil {
		if issuer, ok := t.roots.Find(digest); ok {
			setIssuer(&out, issuer)
		}
	}
	return out
}

func setIssuer(out *swarm.TLSInfo, root *x509.Certificate) {
	out.CertIssuerSubject, out.CertIssuerPublicKey = root.RawSubject, root.RawSubjectPublicKeyInfo
}
