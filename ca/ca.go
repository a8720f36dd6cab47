// Package ca defines the certificates and join tokens of a cluster: which fields a
// certificate contains, which root a join token pins, which public keys may be certified,
// and how long certificates are valid.
//
// The package does no I/O: ca/issue signs, ca/keystore stores, ca/authority and ca/client
// use the network. Callers pass the current time.
//
// Invariants: only the public key of a certificate request reaches a certificate.
// Managers take permissions from the node or user record, never from the certificate.
package ca

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Digest is the SHA-256 of a root's DER, or of a public key's DER
// SubjectPublicKeyInfo.
type Digest [sha256.Size]byte

// DigestFromBytes returns b as a Digest, or an error if it has another length.
func DigestFromBytes(b []byte) (Digest, error) {
	var d Digest
	if len(b) != len(d) {
		return d, fmt.Errorf("digest of %d bytes: want %d", len(b), len(d))
	}
	copy(d[:], b)
	return d, nil
}

// Fingerprint formats the digest for comparison by people: hex in groups of four.
func (d Digest) Fingerprint() string {
	text := hex.EncodeToString(d[:])
	var b strings.Builder
	for i := 0; i < len(text); i += 4 {
		if i > 0 {
			b.WriteByte(' ')
		}
		b.WriteString(text[i : i+4])
	}
	return b.String()
}

// KeyDigest returns the digest of cert's public key.
func KeyDigest(cert *x509.Certificate) Digest { return sha256.Sum256(cert.RawSubjectPublicKeyInfo) }

// RootDigest returns the digest of a root certificate's DER. Join tokens pin it.
func RootDigest(der []byte) Digest { return sha256.Sum256(der) }

// GenerationOID identifies the certificate extension that holds the generation as an
// ASN.1 INTEGER (see "Certificate generation" in ordering-rules.md). The number is not
// registered; it is far above the private enterprise numbers that IANA has assigned.
var GenerationOID = asn1.ObjectIdentifier{1, 3, 6, 1, 4, 1, 1397441872, 1, 1}

// GenerationValue returns the DER value of the extension for generation.
func GenerationValue(generation uint64) ([]byte, error) {
	return asn1.Marshal(new(big.Int).SetUint64(generation))
}

// An Identity holds the fields of a node's certificate. Managers look up the node
// record only by Node, Generation and KeySHA256.
type Identity struct {
	Cluster id.ID
	Node    id.ID
	// Role is the role the certificate was issued for. Clients use it because they have
	// no node records. Managers use the record instead.
	Role modelv1.Role
	// Generation counts the certificates of this node from 1.
	Generation uint64
	KeySHA256  Digest
	NotBefore  time.Time
	NotAfter   time.Time
}

// FromCert parses the identity in a leaf certificate. It does not verify the signature.
func FromCert(cert *x509.Certificate) (Identity, error) {
	out := Identity{KeySHA256: KeyDigest(cert), NotBefore: cert.NotBefore, NotAfter: cert.NotAfter}
	if cert.IsCA {
		return Identity{}, errors.New("certificate: it is a CA certificate, not a node's")
	}
	if len(cert.Subject.Organization) != 1 {
		return Identity{}, fmt.Errorf("certificate: %d organisations, want the cluster id", len(cert.Subject.Organization))
	}
	var err error
	if out.Cluster, err = id.Parse(cert.Subject.Organization[0]); err != nil {
		return Identity{}, fmt.Errorf("certificate: organisation: %w", err)
	}
	if out.Node, err = id.Parse(cert.Subject.CommonName); err != nil {
		return Identity{}, fmt.Errorf("certificate: common name: %w", err)
	}
	if out.Generation, err = generation(cert, NodeName(out.Cluster, out.Node)); err != nil {
		return Identity{}, fmt.Errorf("certificate: generation: %w", err)
	}
	if !slices.Contains(cert.DNSNames, NodeName(out.Cluster, out.Node)) {
		return Identity{}, fmt.Errorf("certificate: DNS names %q do not include the node's name", cert.DNSNames)
	}
	out.Role = modelv1.Role_ROLE_WORKER
	if slices.Contains(cert.DNSNames, ManagerName(out.Cluster)) {
		out.Role = modelv1.Role_ROLE_MANAGER
	}
	return out, nil
}

// generation reads the generation from the extension or, without one, from a DNS name of
// the leaf, because the cfssl API cannot request extensions. own is the holder's DNS
// name.
func generation(cert *x509.Certificate, own string) (uint64, error) {
	for _, ext := range cert.Extensions {
		if !ext.Id.Equal(GenerationOID) {
			continue
		}
		n := new(big.Int)
		rest, err := asn1.Unmarshal(ext.Value, &n)
		switch {
		case err != nil:
			return 0, err
		case len(rest) != 0:
			return 0, fmt.Errorf("%d bytes after the number", len(rest))
		case !n.IsUint64() || n.Sign() == 0:
			return 0, fmt.Errorf("%v is out of range", n)
		}
		return n.Uint64(), nil
	}
	var out uint64
	for _, name := range cert.DNSNames {
		digits, is := strings.CutSuffix(name, "."+own)
		if digits, of := strings.CutPrefix(digits, generationPrefix); is && of {
			n, err := strconv.ParseUint(digits, 10, 64)
			if err != nil || n == 0 || name != GenerationName(n, own) || out != 0 {
				return 0, fmt.Errorf("name %q is not valid", name)
			}
			out = n
		}
	}
	if out == 0 {
		return 0, errors.New("it is in neither the extension nor a DNS name")
	}
	return out, nil
}

// generationPrefix starts the DNS name that contains a generation: "g7.<own name>".
const generationPrefix = "g"

// GenerationName returns the DNS name that contains the generation in a leaf signed by an
// external CA. own is the holder's name, from NodeName or UserName.
func GenerationName(generation uint64, own string) string {
	return generationPrefix + strconv.FormatUint(generation, 10) + "." + own
}

// ManagerName returns the DNS name that only managers' certificates contain. Clients use
// it to recognise managers.
func ManagerName(cluster id.ID) string { return "manager." + cluster.String() }

// NodeName returns the DNS name in the certificate of one node.
func NodeName(cluster, node id.ID) string { return node.String() + "." + cluster.String() }
