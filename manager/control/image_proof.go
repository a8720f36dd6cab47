package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An ImageFinder returns an error unless the repository of an image has its digest. With withSignatures, it also returns the
// signatures beside the image. Signatures together with an error mean that the image exists, and can have more of them.
// Its errors do not quote auth, which may be nil.
type ImageFinder func(ctx context.Context, image reference.Canonical, auth *modelv1.RegistryAuth, withSignatures bool) ([]imagetrust.Signature, error)

// An IdentityVerifier sets the Verification of the signatures that have a certificate. An unusable root of Sigstore is an
// invalid argument, also without signatures.
type IdentityVerifier func(ctx context.Context, root []byte, signatures []imagetrust.Signature) error

// proofTimeout limits the wait for a registry. After it, the image has no proof.
const proofTimeout = 10 * time.Second

// An imageQuery asks a registry for the proof of an image. The zero value asks nothing.
type imageQuery struct {
	image reference.Named
	auth  *modelv1.RegistryAuth
}

// An imageAnswer is what a manager has found in a registry before a transaction. The transaction compares it with the rules of
// its own moment.
type imageAnswer struct {
	// pinned is the image with the digest of its tag; empty if the query had a digest, or the registry did not answer.
	pinned string
	proof  *modelv1.ImageProof
	// failure is why there is no proof, and flaws why it has no signer.
	failure error
	flaws   string
	// assumed is true in a dry run that may not ask registries. Only an image without a rule is then refused.
	assumed bool
}

// queryNewImage returns the query for the image that a request gives to svc, which may be nil. It asks nothing if the image
// stays, if the stored proofs are enough, or if no rule can allow the image.
func queryNewImage(snap *store.Snapshot, svc *modelv1.Service, t *modelv1.TaskTemplate, auth *modelv1.RegistryAuth) imageQuery {
	trust := snap.Cluster().GetImageTrust()
	if len(trust.GetRules()) == 0 || hasImageOf(t, snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate()) {
		return imageQuery{}
	}
	image, err := reference.ParseNormalizedNamed(t.GetContainer().GetImage())
	if err != nil { // the transaction refuses it
		return imageQuery{}
	}
	if !needsRegistry(imagetrust.Judge(trust, image, svc.GetImageProofs())) {
		return imageQuery{}
	}
	if imagetrust.Pinned(image) == "" && !trust.GetEnforce() { // a digest would change what runs
		return imageQuery{}
	}
	return imageQuery{reference.TagNameOnly(image), cmp.Or(auth, authFor(svc, image.String()))}
}

func needsRegistry(v imagetrust.Verdict) bool {
	return v.Fault != imagetrust.Trusted && v.Fault != imagetrust.NoRule
}

// queryUpdate returns the query for an update or a rollback. A rollback cannot add a digest to its revision, so it asks nothing
// without one.
func queryUpdate(snap *store.Snapshot, svc *modelv1.Service, msg *controlv1.UpdateServiceRequest) imageQuery {
	t := msg.GetTemplate()
	if msg.GetRollback() {
		if t = rollbackTemplate(snap, svc); !strings.Contains(t.GetContainer().GetImage(), "@") {
			return imageQuery{}
		}
	}
	return queryNewImage(snap, svc, t, msg.GetRegistryAuth())
}

// askRegistry adds the digest to the image, and looks for what its rule demands.
func (s *Server) askRegistry(ctx context.Context, trust *modelv1.ImageTrust, q imageQuery) (a imageAnswer) {
	if q.image == nil {
		return a
	}
	if s.cfg.ResolveImage == nil || s.cfg.FindImage == nil {
		return imageAnswer{failure: errors.New("this manager has no container runtime that asks registries")}
	}
	late := fmt.Errorf("registry %s has not answered within %v", reference.Domain(q.image), proofTimeout)
	ctx, stop := context.WithTimeoutCause(ctx, proofTimeout, late)
	defer stop()
	if a.failure = s.findProof(ctx, trust, q, &a); a.failure != nil && a.proof == nil && ctx.Err() != nil {
		a.failure = context.Cause(ctx)
	}
	return a
}

func (s *Server) findProof(ctx context.Context, trust *modelv1.ImageTrust, q imageQuery, a *imageAnswer) (err error) {
	named := q.image
	if imagetrust.Pinned(named) == "" {
		if a.pinned, err = s.cfg.ResolveImage(ctx, named.String(), q.auth); err != nil {
			return err
		}
		if named, err = reference.ParseNormalizedNamed(a.pinned); err != nil {
			return err
		}
	}
	image, hasDigest := named.(reference.Canonical)
	if !hasDigest || !imagetrust.Judge(trust, image, nil).Incomplete {
		return nil
	}
	rule := imagetrust.RuleOf(trust, image)
	signatures, failure := s.cfg.FindImage(ctx, image, q.auth, len(rule.GetSigners()) > 0)
	if failure != nil && len(signatures) == 0 {
		return failure
	}
	if imagetrust.HasIdentity(rule) && slices.ContainsFunc(signatures, imagetrust.Signature.HasCertificate) {
		err = s.verifyIdentities(ctx, trust.GetSigstoreRoot(), signatures)
	}
	if a.proof, a.flaws = imagetrust.Prove(trust, image, signatures); len(a.proof.GetSignedBy()) > 0 { // a key needs no verifier
		return nil
	}
	if failure == nil || err != nil {
		return err
	}
	a.proof = nil
	return fmt.Errorf("%w (%s)", failure, a.flaws)
}

func (s *Server) verifyIdentities(ctx context.Context, root []byte, signatures []imagetrust.Signature) error {
	if s.cfg.VerifyIdentities == nil {
		return errors.New("this manager cannot verify identities")
	}
	return s.cfg.VerifyIdentities(ctx, root, signatures)
}

// explain adds what the registry has said to a verdict on the same image.
func (a imageAnswer) explain(v imagetrust.Verdict) imagetrust.Verdict {
	switch {
	case !needsRegistry(v):
	case a.failure != nil && a.proof != nil:
		v.Fault, v.Reason = imagetrust.NoVerifier, "its signatures cannot be verified: "+a.failure.Error()
	case a.failure != nil:
		v.Fault, v.Reason = imagetrust.NoProof, "it cannot be checked: "+a.failure.Error()
	case v.Fault == imagetrust.NoSignature && a.proof != nil:
		v.Reason += " (" + a.flaws + ")"
	}
	return v
}
