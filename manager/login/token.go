package login

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/claims"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// clockSkew is how far the clocks of an issuer and of the leader may differ.
	clockSkew = time.Minute
	// maxTokenLife limits how long a token may still be valid. A longer one is refused, because the state keeps a mark for each
	// used token until it expires.
	maxTokenLife = 25 * time.Hour
	// maxSubject is the limit of OpenID Connect Core, section 2, in bytes. A token with a longer subject is refused.
	maxSubject = 255
)

// A Token is an ID token that nobody has verified yet.
type Token struct {
	signed *jose.JSONWebSignature
	claims claims.Set
}

// Parse parses a token in compact form.
func Parse(text string) (*Token, error) {
	set, err := claims.OfToken(text)
	if err != nil {
		return nil, err
	}
	signed, err := jose.ParseSignedCompact(text, algorithms)
	if other, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		return nil, fmt.Errorf("it has the algorithm %.20q: want RSA or ECDSA", other.Got)
	}
	if err != nil {
		return nil, errors.New("it is no JSON Web Token: its header or its signature is malformed")
	}
	// Providers sign access tokens and logout tokens with the same keys (RFC 8725, section 3.11).
	if kind, _ := signed.Signatures[0].Protected.ExtraHeaders[jose.HeaderType].(string); isOtherKind(kind) {
		return nil, fmt.Errorf("it has the type %.30q: want an ID token", kind)
	}
	return &Token{signed: signed, claims: set}, nil
}

func isOtherKind(kind string) bool {
	return slices.Contains([]string{"at+jwt", "logout+jwt"}, strings.TrimPrefix(strings.ToLower(kind), "application/"))
}

// Audience returns the claim "aud" that the tokens of an issuer must have.
func Audience(spec *modelv1.IssuerSpec, cluster id.ID) string {
	if IsForJobs(spec) {
		return ca.JobAudience(cluster)
	}
	return spec.GetClientId()
}

// FindIssuer returns the issuer that has the URL and the audience of the token. key is the key of the caller.
func (t *Token) FindIssuer(issuers iter.Seq[*modelv1.Issuer], cluster id.ID, key ca.Digest) (*modelv1.Issuer, error) {
	var wanted []string
	for i := range issuers {
		if i.GetSpec().GetUrl() != t.issuerURL() {
			continue
		}
		if t.isFor(i.GetSpec(), cluster, key) {
			return i, nil
		}
		wanted = append(wanted, Audience(i.GetSpec(), cluster))
	}
	switch audience := strings.Join(t.claims["aud"], ", "); {
	case len(wanted) == 0:
		return nil, fmt.Errorf("the swarm has no issuer with the URL %.100q", t.claims.One("iss"))
	case strings.HasPrefix(audience, ca.JobAudience(cluster)+":"):
		return nil, errOtherKey
	case slices.Contains(wanted, audience):
		return nil, fmt.Errorf("it was requested by the client %.100q, not by %s", t.claims.One("azp"), audience)
	default:
		return nil, fmt.Errorf("it has the audience %.100q: want only %s", audience, strings.Join(wanted, " or "))
	}
}

// issuerURL returns the claim "iss". Google documents a second spelling of its URL.
func (t *Token) issuerURL() string {
	if iss := t.claims.One("iss"); iss != "accounts.google.com" {
		return iss
	}
	return "https://accounts.google.com"
}

var errOtherKey = errors.New("it was requested for another key or another swarm")

// isFor checks the audience. A token that a job shows to another service too would let that service log in.
func (t *Token) isFor(spec *modelv1.IssuerSpec, cluster id.ID, key ca.Digest) bool {
	if IsForJobs(spec) {
		return t.claims.One("aud") == ca.JobAudience(cluster) || t.claims.One("aud") == ca.BoundJobAudience(cluster, key)
	}
	if t.claims.Has("azp") {
		return t.claims.One("azp") == spec.GetClientId() && slices.Contains(t.claims["aud"], spec.GetClientId())
	}
	return t.claims.One("aud") == spec.GetClientId()
}

// An Identity is the content of a verified token.
type Identity struct {
	Subject string
	// Digest identifies the token by its claims, because an ECDSA signature has two spellings.
	Digest ca.Digest
	// ValidUntil is the time from which Verify refuses the token.
	ValidUntil time.Time

	claims claims.Set
}

// Verify checks the signature and the times of the token, and that it belongs to key. i is the result of FindIssuer.
func (t *Token) Verify(i *modelv1.Issuer, cluster id.ID, key ca.Digest, now time.Time) (*Identity, error) {
	payload, err := t.verifySignature(i)
	if err != nil {
		return nil, err
	}
	who := &Identity{Subject: t.claims.One("sub"), Digest: sha256.Sum256(payload), claims: t.claims}
	if who.ValidUntil, err = t.checkTimes(now); err != nil {
		return nil, err
	}
	if who.Subject == "" || len(who.Subject) > maxSubject {
		return nil, fmt.Errorf(`it needs the claim "sub", of at most %d bytes`, maxSubject)
	}
	switch spec := i.GetSpec(); {
	case IsForJobs(spec), t.claims.One("nonce") == ca.LoginNonce(cluster, key):
	case t.claims.One("nonce") != "":
		return nil, errOtherKey
	case !spec.GetDevice():
		return nil, fmt.Errorf("it has no nonce, and issuer %s does not allow the device flow", spec.GetName())
	}
	return who, nil
}

func (t *Token) verifySignature(i *modelv1.Issuer) (payload []byte, err error) {
	keySet := i.GetSpec().GetKeys()
	if len(keySet) == 0 {
		keySet = i.GetFetched().GetKeys()
	}
	keys, err := parseKeys(keySet)
	if err != nil {
		return nil, fmt.Errorf("keys of issuer %s: %w", i.GetSpec().GetName(), err)
	}
	header := t.signed.Signatures[0].Protected
	key, err := keyFor(keys, header)
	if err != nil {
		return nil, err
	}
	payload, err = t.signed.Verify(key.Key)
	switch {
	case err == nil:
		return payload, nil
	case header.KeyID == "": // the issuer may have replaced its single key
		return nil, fmt.Errorf("its signature is wrong, or %w", ErrUnknownKey)
	}
	return nil, errors.New("its signature is wrong")
}

func (t *Token) checkTimes(now time.Time) (validUntil time.Time, err error) {
	format := func(at time.Time) string { return at.UTC().Format(time.RFC3339) }
	expiry, ok := t.time("exp")
	switch {
	case !ok:
		return validUntil, errors.New(`it needs a time in the claim "exp"`)
	case !now.Before(expiry.Add(clockSkew)):
		return validUntil, fmt.Errorf("it expired at %s, and the leader's clock shows %s", format(expiry), format(now))
	case expiry.After(now.Add(maxTokenLife)):
		return validUntil, fmt.Errorf("it is valid until %s: at most %.0f hours from now", format(expiry), maxTokenLife.Hours())
	}
	for _, name := range []string{"nbf", "iat"} {
		switch from, ok := t.time(name); {
		case t.claims.Has(name) && !ok:
			return validUntil, fmt.Errorf("its claim %q is no time", name)
		case from.After(now.Add(clockSkew)):
			return validUntil, fmt.Errorf("it is valid from %s, and the leader's clock shows %s", format(from), format(now))
		}
	}
	return expiry.Add(clockSkew), nil
}

// time returns a claim in seconds since 1970, which can have a fraction.
func (t *Token) time(name string) (at time.Time, ok bool) {
	const year10000 = 253402300800
	seconds, err := strconv.ParseFloat(t.claims.One(name), 64)
	if err != nil || math.IsNaN(seconds) || seconds < 0 || seconds >= year10000 {
		return at, false
	}
	return time.Unix(int64(seconds), 0), true
}

// Label returns what people know the holder of the token by. Nothing depends on it, because holders can choose some of these claims.
func (i *Identity) Label() string {
	for _, name := range []string{"email", "preferred_username", "repository", "project_path", "kubernetes.io.serviceaccount.name"} {
		if label := i.claims.One(name); label != "" {
			return label
		}
	}
	return i.Subject
}
