package imagetrust

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxName limits the issuer, identity and source of a signer, in bytes. A longer one is refused.
const maxName = 512

var (
	oneWord = lazy.Regexp(`^[!-~]+$`)
	anyURL  = lazy.Regexp(`^[a-z][a-z0-9+.-]*://[^/*]+[^*]*$`)
	// A wildcard needs a host and an owner before it. With "https://github.com/*", every account could sign.
	urlPrefix = lazy.Regexp(`^[a-z][a-z0-9+.-]*://[^/*]+/[^/*][^*]*([/@]|@[^*]*[^*.])\*$`)
	// The source of CircleCI has no scheme.
	validSource = lazy.Regexp(`^([a-z][a-z0-9+.-]*://)?[^/*]+\.[^/*]+/[^/*][^*]*(([/@]|@[^*]*[^*.])\*)?$`)
	// regexpSyntax finds what users copy from --certificate-identity-regexp of cosign.
	regexpSyntax = lazy.Regexp(`[\\^$*]|\.\+`)
)

// A Verification is what skep-verify has found in a signature with a certificate. It has either a fault or the other fields.
type Verification struct {
	Fault string
	// Source and Ref are the repository and the branch or tag whose pipeline has signed, if any.
	Issuer, Identity, Source, Ref string
	// Payload is the SHA-256 of the signed text.
	Payload []byte
}

// CheckIdentity returns an error unless a signer has a valid issuer, identity and source, and no key.
func CheckIdentity(s *modelv1.ImageSigner) error {
	issuer, identity, source := s.GetIssuer(), s.GetIdentity(), s.GetSource()
	switch {
	case issuer == "" || identity == "" || len(s.GetPublicKey()) > 0:
		return errors.New("want an issuer and an identity, or only a key")
	case max(len(issuer), len(identity), len(source)) > maxName || !oneWord().MatchString(issuer+identity+source):
		return fmt.Errorf("want an issuer, an identity and a source of at most %d ASCII characters each, without spaces", maxName)
	case !anyURL().MatchString(issuer):
		return fmt.Errorf("issuer %q: want the URL of an OpenID provider", issuer)
	case !urlPrefix().MatchString(identity) && regexpSyntax().MatchString(identity):
		return fmt.Errorf(`identity %q: want no regular expression; only a URL with a host and an owner can end with "/*", or with "*" in its ref`, identity)
	case source != "" && !validSource().MatchString(source):
		return fmt.Errorf(`source %q: want the URL of a repository, or REPOSITORY@REF; after an owner, it can end with "/*", or with "*" in its ref`, source)
	}
	return nil
}

func isIdentity(s *modelv1.ImageSigner) bool {
	return s.GetIssuer()+s.GetIdentity()+s.GetSource() != ""
}

// HasIdentity reports whether a signer of a rule is an identity, so that signatures need a [Verification].
func HasIdentity(rule *modelv1.ImageRule) bool {
	return slices.ContainsFunc(rule.GetSigners(), isIdentity)
}

// signerID is the entry of a signer in a proof. That of an identity changes with the root, so that the proofs of a replaced root
// no longer count.
func signerID(trust *modelv1.ImageTrust, s *modelv1.ImageSigner) []byte {
	if !isIdentity(s) {
		return keyID(s.GetPublicKey())
	}
	return keyID(fmt.Appendf(nil, "identity %q %q %q %x", s.GetIssuer(), s.GetIdentity(), s.GetSource(), sha256.Sum256(trust.GetSigstoreRoot())))
}

// isBy reports whether the certificate is one of a signer.
func (v *Verification) isBy(s *modelv1.ImageSigner) bool {
	if !isIdentity(s) || v.Issuer != s.GetIssuer() || !matches(s.GetIdentity(), v.Identity) {
		return false
	}
	if s.GetSource() != "" {
		return matches(s.GetSource(), v.Source) || matches(s.GetSource(), v.sourceWithRef())
	}
	// Another repository or branch that calls a reusable workflow signs with the identity of that workflow.
	return v.Source == "" || strings.HasPrefix(v.Identity, v.Source+"/") && strings.HasSuffix(v.Identity, "@"+v.Ref)
}

func (v *Verification) sourceWithRef() string { return strings.TrimSuffix(v.Source+"@"+v.Ref, "@") }

func matches(pattern, name string) bool {
	prefix, isPrefix := strings.CutSuffix(pattern, "*")
	return name == pattern || isPrefix && strings.HasPrefix(name, prefix)
}

// otherIdentity names the signer, so that an admin can compare it with the rule.
func (v *Verification) otherIdentity() Flaw {
	text := fmt.Sprintf("by the identity %.*q of the issuer %.*q", maxName, v.Identity, maxName, v.Issuer)
	if v.Source != "" {
		text += fmt.Sprintf(" with the source %.*q", maxName, v.sourceWithRef())
	}
	return Flaw(text)
}

// HasCertificate reports whether a signature claims an identity.
func (s Signature) HasCertificate() bool {
	if s.Flaw != "" || s.Detached != "" {
		return s.Flaw == "" && s.Certificate != ""
	}
	var bundle struct {
		Material struct {
			Certificate *struct{} `json:"certificate"`
			Chain       *struct{} `json:"x509CertificateChain"`
		} `json:"verificationMaterial"`
	}
	return json.Unmarshal(s.Content, &bundle) == nil && (bundle.Material.Certificate != nil || bundle.Material.Chain != nil)
}
