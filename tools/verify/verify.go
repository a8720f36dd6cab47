package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"

	"github.com/sigstore/sigstore-go/pkg/bundle"
	"github.com/sigstore/sigstore-go/pkg/fulcio/certificate"
	"github.com/sigstore/sigstore-go/pkg/root"
	"github.com/sigstore/sigstore-go/pkg/verify"
)

// publicRoot has the public keys of Sigstore's public services.
//
// Source: the Sigstore project, in its npm package @sigstore/tuf (Apache License 2.0). packaging/release/sigstore-root.sh renews it.
//
//go:embed trusted_root.json
var publicRoot []byte

// maxName limits each name in a certificate, in bytes. A signature with a longer one is not valid.
const maxName = 1024

// A verifier demands a certificate of the root's CA that was valid when the signature entered the root's transparency log.
type verifier struct{ sigstore *verify.Verifier }

func newVerifier(text []byte) (v verifier, err error) {
	defer recoverInto(&err)
	if len(text) == 0 {
		text = publicRoot
	}
	trusted, err := root.NewTrustedRootFromJSON(text)
	if err != nil {
		return v, err
	}
	if len(trusted.FulcioCertificateAuthorities()) == 0 || len(trusted.RekorLogs()) == 0 {
		return v, errors.New("want a certificate authority and a transparency log")
	}
	options := []verify.VerifierOption{verify.WithTransparencyLog(1), verify.WithObserverTimestamps(1), verify.WithoutStatementPredicate()}
	if len(trusted.CTLogs()) > 0 {
		options = append(options, verify.WithSignedCertificateTimestamps(1))
	}
	v.sigstore, err = verify.NewVerifier(trusted, options...)
	return v, err
}

// recoverInto keeps one damaged input from hiding the other ones.
func recoverInto(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("it is damaged: %v", cause)
	}
}

func (v verifier) verify(s signature) (_ result, err error) {
	defer recoverInto(&err)
	b, payload, artifact, err := open(s)
	if err != nil {
		return result{}, err
	}
	// The manager compares the identity with its rules, and the payload with the image.
	verified, err := v.sigstore.Verify(b, verify.NewPolicy(artifact, verify.WithoutIdentitiesUnsafe()))
	if err != nil {
		return result{}, err
	}
	c, sum := verified.Signature.Certificate, sha256.Sum256(payload)
	if c == nil {
		return result{}, errors.New("it has no certificate")
	}
	r := result{Issuer: c.Issuer, Identity: c.SubjectAlternativeName, Source: sourceOf(c), Ref: cmp.Or(c.SourceRepositoryRef, c.GithubWorkflowRef), Payload: sum[:]}
	if max(len(r.Issuer), len(r.Identity), len(r.Source), len(r.Ref)) > maxName {
		return result{}, fmt.Errorf("its certificate has a name of more than %d bytes", maxName)
	}
	return r, nil
}

// open returns a signature as a bundle, with the text that it claims to have signed.
func open(s signature) (b *bundle.Bundle, payload []byte, artifact verify.ArtifactPolicyOption, err error) {
	if s.Detached != "" {
		b, err = bundleOfCosign2(s)
		return b, s.Content, verify.WithArtifact(bytes.NewReader(s.Content)), err
	}
	b = &bundle.Bundle{}
	if err := b.UnmarshalJSON(s.Content); err != nil {
		return nil, nil, nil, err
	}
	return b, b.GetDsseEnvelope().GetPayload(), verify.WithoutArtifactUnsafe(), nil
}

// sourceOf returns the repository whose pipeline has got a certificate.
//
// Source: docs/oid-info.md of Fulcio. The first certificates for GitHub have only extensions of their own.
func sourceOf(c *certificate.Summary) string {
	if c.SourceRepositoryURI == "" && c.GithubWorkflowRepository != "" {
		return "https://github.com/" + c.GithubWorkflowRepository
	}
	return c.SourceRepositoryURI
}
