package imagetrust

import (
	"bytes"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Fault is the reason why the rules do not trust an image.
type Fault uint8

// Trusted means that there is no fault.
const (
	Trusted Fault = iota
	NoRule
	NoDigest
	NoProof
	NoSignature
	// NoVerifier means that the signatures of identities could not be verified. Judge does not return it.
	NoVerifier
)

// A Verdict compares an image with the rules.
type Verdict struct {
	Fault Fault
	// Reason says why the image is trusted or not, for example "signed by cosign.pub".
	Reason string
	// Incomplete is true if the registry can have a proof or a signature that changes the verdict, now or after the removal of
	// a signer.
	Incomplete bool
}

// Judge returns the verdict on an image. proofs are those of its service.
func Judge(trust *modelv1.ImageTrust, image reference.Named, proofs []*modelv1.ImageProof) Verdict {
	rule, proof := RuleOf(trust, image), proofOf(proofs, Pinned(image))
	switch {
	case IsBuiltIn(image):
		return Verdict{Reason: "each node makes it from its own programs"}
	case Pinned(image) == "" && CoversRepository(trust, image):
		return Verdict{Fault: NoDigest, Reason: "it has no digest, so a push or a load can replace it"}
	case rule == nil:
		return Verdict{Fault: NoRule, Reason: "no rule allows it"}
	case isDigestRule(rule):
		return Verdict{Reason: "allowed by its digest"}
	case proof == nil:
		return Verdict{Fault: NoProof, Reason: "no manager has seen it in its registry", Incomplete: true}
	case len(rule.GetSigners()) == 0:
		return Verdict{Reason: "allowed by " + rule.GetPattern()}
	}
	var names []string
	for _, s := range rule.GetSigners() {
		if hasSigner(proof, signerID(trust, s)) {
			names = append(names, s.GetName())
		}
	}
	if len(names) == 0 {
		return Verdict{Fault: NoSignature, Reason: "no known signature by a signer of " + rule.GetPattern(), Incomplete: true}
	}
	return Verdict{Reason: "signed by " + strings.Join(names, ", "), Incomplete: len(names) < len(rule.GetSigners())}
}

// Forbids reports whether the rules are enforced and do not trust the image of a template.
func Forbids(trust *modelv1.ImageTrust, image string, proofs []*modelv1.ImageProof) bool {
	if !trust.GetEnforce() {
		return false
	}
	named, err := reference.ParseNormalizedNamed(image)
	return err != nil || Judge(trust, named, proofs).Fault != Trusted
}

// IsBuiltIn reports whether an image is a part of Skep. It needs no rule, and has neither a registry nor one digest.
func IsBuiltIn(image reference.Named) bool {
	return reference.TagNameOnly(image).String() == clusterspec.BackupImage
}

func proofOf(proofs []*modelv1.ImageProof, pinned string) *modelv1.ImageProof {
	if at := slices.IndexFunc(proofs, func(p *modelv1.ImageProof) bool { return p.GetImage() == pinned }); at >= 0 {
		return proofs[at]
	}
	return nil
}

func hasSigner(proof *modelv1.ImageProof, x []byte) bool {
	return slices.ContainsFunc(proof.GetSignedBy(), func(y []byte) bool { return bytes.Equal(x, y) })
}

// WithProof returns proofs with what a new one adds, and whether it adds anything. A signature that the registry has lost
// still counts. found may be nil.
func WithProof(proofs []*modelv1.ImageProof, found *modelv1.ImageProof) (next []*modelv1.ImageProof, changed bool) {
	old := proofOf(proofs, found.GetImage())
	switch {
	case found == nil:
		return proofs, false
	case old == nil:
		return append(slices.Clone(proofs), found), true
	}
	merged := proto.CloneOf(old)
	for _, x := range found.GetSignedBy() {
		if !hasSigner(old, x) {
			merged.SignedBy = append(merged.SignedBy, x)
		}
	}
	next = slices.Clone(proofs)
	next[slices.Index(proofs, old)] = merged
	return next, !proto.Equal(old, merged)
}
