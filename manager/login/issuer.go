package login

import (
	"crypto/x509"
	"strings"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// These are the durations of a login at an issuer without a ttl.
	personLifetime, jobLifetime = ca.UserLifetime, time.Hour
	// maxLifetime limits the ttl, because nobody asks the issuer again during a login. A longer one is refused.
	maxLifetime = 7 * 24 * time.Hour
	// An issuer with more scopes or more certificates to trust is refused.
	maxScopes, maxTrust = 20, 10
)

// word matches a client id, its secret or a scope (RFC 6749, appendix A), without spaces.
var word = lazy.Regexp(`^[!-~]{1,255}$`)

// IsForJobs reports whether an issuer is a platform that gives tokens to jobs. Other issuers are for people.
func IsForJobs(spec *modelv1.IssuerSpec) bool { return spec.GetClientId() == "" }

// Lifetime returns the duration of a login.
func Lifetime(spec *modelv1.IssuerSpec) time.Duration {
	switch {
	case spec.GetTtl() != 0:
		return time.Duration(spec.GetTtl())
	case IsForJobs(spec):
		return jobLifetime
	}
	return personLifetime
}

// CheckIssuer adds the faults of an issuer's settings, except those of its addresses and keys.
func CheckIssuer(f *faults.List, spec *modelv1.IssuerSpec) {
	f.Name("name", spec.GetName())
	ttl := time.Duration(spec.GetTtl())
	f.Check(ttl == 0 || ttl >= ca.MinLifetime && ttl <= maxLifetime, "ttl %v: want %v to %v", ttl, ca.MinLifetime, maxLifetime)
	f.Check(len(spec.GetTrust()) <= maxTrust, "%d certificates to trust: at most %d", len(spec.GetTrust()), maxTrust)
	for _, der := range spec.GetTrust()[:min(len(spec.GetTrust()), maxTrust)] {
		_, err := x509.ParseCertificate(der)
		f.AddError("certificate to trust", err)
	}
	if IsForJobs(spec) {
		f.Check(spec.GetClientSecret() == "" && spec.GetRedirect() == "" && len(spec.GetScopes()) == 0 && !spec.GetDevice(),
			"a client secret, a redirect, scopes and the device flow are for people, and need a client id")
		return
	}
	const wantWord = "want 1 to 255 ASCII characters without spaces"
	f.Check(word().MatchString(spec.GetClientId()), "client id: "+wantWord)
	f.Check(!strings.HasPrefix(spec.GetClientId(), "skep:"), "client id: skep: begins the audience of jobs, whose issuers have no client id")
	f.Check(spec.GetClientSecret() == "" || word().MatchString(spec.GetClientSecret()), "client secret: "+wantWord)
	f.Check(!spec.GetReusable(), "reusable tokens are for jobs, whose issuers have no client id")
	f.Check(len(spec.GetScopes()) <= maxScopes, "%d scopes: at most %d", len(spec.GetScopes()), maxScopes)
	for _, scope := range spec.GetScopes()[:min(len(spec.GetScopes()), maxScopes)] {
		f.Check(word().MatchString(scope), "scope %.60q: "+wantWord, scope)
	}
}
