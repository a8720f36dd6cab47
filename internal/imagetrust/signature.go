package imagetrust

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/distribution/reference"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// MaxSignatures limits the signatures of one image that are read. Later ones do not count.
	MaxSignatures = 64
	// MaxSignatureBytes limits one signature. A larger one does not count.
	MaxSignatureBytes = 1 << 20
	// maxFlaws limits the reasons in one message. The others are left out.
	maxFlaws = 5
)

// signPredicate is the type of the statement that "cosign sign" of version 3 writes.
const signPredicate = "https://sigstore.dev/cosign/sign/v1"

// Approves reports whether a statement of a type can count as a signature. That of an identity can also say that its pipeline
// has built the image.
func Approves(predicate string) bool {
	return predicate == signPredicate || predicate == "https://slsa.dev/provenance/v1" || predicate == "https://slsa.dev/provenance/v0.2"
}

// A Flaw is the reason why a signature does not count. It completes "1 signature …".
type Flaw string

// The reader of a registry sets these.
const (
	TooLarge  Flaw = "larger than 1 MiB"
	Malformed Flaw = "malformed"
	Missing   Flaw = "listed but missing"
	Unread    Flaw = "beyond the first 64"
)

const (
	otherKey    Flaw = "by another signer"
	otherImage  Flaw = "of another image"
	attestation Flaw = "only an attestation"
)

// A Signature is what a registry stores beside an image. Only its Verification is verified.
type Signature struct {
	// Content is a Sigstore bundle of cosign 3, or the payload of cosign 2.
	Content []byte
	// Detached is the signature of a payload in base64. It is empty for a bundle.
	Detached string
	// Certificate and LogEntry are the annotations with which cosign 2 proves an identity.
	Certificate, LogEntry string
	// Flaw is set if the signature could not be read.
	Flaw Flaw
	// Verification is nil unless package verifier has checked the certificate.
	Verification *Verification
}

// Prove returns the proof for an image with a digest that its repository has. If no signer of its rule has signed it, flaws
// says why each signature does not count.
func Prove(trust *modelv1.ImageTrust, image reference.Canonical, signatures []Signature) (proof *modelv1.ImageProof, flaws string) {
	proof, counts := &modelv1.ImageProof{Image: Pinned(image)}, map[Flaw]int{}
	for _, s := range signatures {
		signers, flaw := s.signers(RuleOf(trust, image), image.Digest().String())
		if flaw != "" {
			counts[flaw]++
			continue
		}
		for _, signer := range signers {
			if x := signerID(trust, signer); !hasSigner(proof, x) {
				proof.SignedBy = append(proof.SignedBy, x)
			}
		}
	}
	return proof, describeFlaws(counts)
}

func describeFlaws(counts map[Flaw]int) string {
	if len(counts) == 0 {
		return "the registry has no signature"
	}
	var parts []string
	for _, flaw := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%d %s", counts[flaw], flaw))
	}
	if len(parts) > maxFlaws {
		parts = append(parts[:maxFlaws], "and more")
	}
	return "signatures in the registry: " + strings.Join(parts, ", ")
}

// signers returns the signers of a rule that have made this signature. It counts for the image with a digest only without a flaw.
func (s Signature) signers(rule *modelv1.ImageRule, digest string) (found []*modelv1.ImageSigner, _ Flaw) {
	if s.Flaw != "" {
		return nil, s.Flaw
	}
	e, ok := s.open()
	if !ok {
		return nil, Malformed
	}
	for _, signer := range rule.GetSigners() {
		if !isIdentity(signer) && verifies(signer.GetPublicKey(), e.signed, e.signature) {
			return []*modelv1.ImageSigner{signer}, e.check(e.payload, digest, func(predicate string) bool { return predicate == signPredicate })
		}
	}
	v := s.Verification
	switch sum := sha256.Sum256(e.payload); {
	case v == nil:
		return nil, otherKey
	case v.Fault != "":
		return nil, Flaw(fmt.Sprintf("not valid for the root of Sigstore: %.200q", v.Fault))
	case !bytes.Equal(v.Payload, sum[:]): // the two programs read the bundle differently
		return nil, Malformed
	}
	if found = slices.DeleteFunc(slices.Clone(rule.GetSigners()), func(x *modelv1.ImageSigner) bool { return !v.isBy(x) }); len(found) == 0 {
		return nil, v.otherIdentity()
	}
	return found, e.check(e.payload, digest, Approves)
}

// An envelope is a signature in either format. signed contains payload, which check compares with the digest of the image.
type envelope struct {
	payload, signed, signature []byte
	check                      func(payload []byte, digest string, approves func(predicate string) bool) Flaw
}

const statementType = "application/vnd.in-toto+json"

func (s Signature) open() (e envelope, ok bool) {
	if s.Detached != "" {
		signature, err := base64.StdEncoding.DecodeString(s.Detached)
		return envelope{s.Content, s.Content, signature, checkSimpleSigning}, err == nil
	}
	var bundle struct {
		DSSE struct {
			Payload     []byte `json:"payload"`
			PayloadType string `json:"payloadType"`
			Signatures  []struct {
				Sig []byte `json:"sig"`
			} `json:"signatures"`
		} `json:"dsseEnvelope"`
	}
	d := &bundle.DSSE
	if json.Unmarshal(s.Content, &bundle) != nil || d.PayloadType != statementType || len(d.Signatures) != 1 {
		return e, false
	}
	// Source: the protocol of DSSE, version 1.0, "PAE".
	signed := fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(d.PayloadType), d.PayloadType, len(d.Payload), d.Payload)
	return envelope{d.Payload, signed, d.Signatures[0].Sig, checkStatement}, true
}

// checkSimpleSigning checks the payload of cosign 2.
//
// Source: specs/SIGNATURE_SPEC.md of cosign.
func checkSimpleSigning(payload []byte, digest string, _ func(string) bool) Flaw {
	var p struct {
		Critical struct {
			Type  string `json:"type"`
			Image struct {
				Digest string `json:"docker-manifest-digest"`
			} `json:"image"`
		} `json:"critical"`
	}
	switch {
	case json.Unmarshal(payload, &p) != nil, p.Critical.Type != "cosign container image signature":
		return Malformed
	case p.Critical.Image.Digest != digest:
		return otherImage
	}
	return ""
}

// checkStatement checks the in-toto statement of cosign 3. A scanner can sign a list of vulnerabilities with the same key, and that
// is no approval.
func checkStatement(payload []byte, digest string, approves func(predicate string) bool) Flaw {
	type subject struct {
		Digest map[string]string `json:"digest"`
	}
	var s struct {
		Subject       []subject `json:"subject"`
		PredicateType string    `json:"predicateType"`
	}
	algorithm, sum, _ := strings.Cut(digest, ":")
	switch {
	case json.Unmarshal(payload, &s) != nil:
		return Malformed
	case !slices.ContainsFunc(s.Subject, func(x subject) bool { return x.Digest[algorithm] == sum }):
		return otherImage
	case !approves(s.PredicateType):
		return attestation
	}
	return ""
}
