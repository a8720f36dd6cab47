package identityspec

import (
	"cmp"
	"fmt"
	"time"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	defaultExpiry, defaultReserve = time.Hour, 24 * time.Hour
	// maxDomain leaves room for the rest of the name of a file.
	maxDomain = 200
	maxIssuer = 255
)

var (
	// Source: section 2.1 of the SPIFFE ID standard. Parsers of certificates also refuse an empty label.
	domain = lazy.Regexp(`^[a-z0-9_-]+(\.[a-z0-9_-]+)*$`)
	// Source: OpenID Connect Core, section 2. The discovery document is below it, so it does not end with a slash.
	issuerURL = lazy.Regexp(`^https://[\w.:\[\]-]+(/[\w.~%+-]+)*$`)
)

// CheckSettings adds the faults of the settings of a swarm, which may be nil.
func CheckSettings(f *faults.List, s *modelv1.ServiceCertSettings) {
	f.AddError(fmt.Sprintf("trust domain %q", faults.Truncate(s.GetTrustDomain())), CheckTrustDomain(s.GetTrustDomain()))
	f.AddError(fmt.Sprintf("token issuer %q", faults.Truncate(s.GetTokenIssuer())), CheckTokenIssuer(s.GetTokenIssuer()))
	expiry, reserve := time.Duration(s.GetExpiry()), time.Duration(s.GetReserve())
	f.Check(expiry == 0 || expiry >= MinExpiry && expiry <= MaxExpiry, "service certificate expiry %v: want %v to %v", expiry, MinExpiry, MaxExpiry)
	f.Check(reserve <= MaxExpiry, "service certificate reserve %v: at most %v", reserve, MaxExpiry)
}

// CheckTrustDomain returns an error unless name is a trust domain, or empty for the default.
func CheckTrustDomain(name string) error {
	if name != "" && (len(name) > maxDomain || !domain().MatchString(name)) {
		return fmt.Errorf("want a name such as example.com, of at most %d small letters, digits and . _ -", maxDomain)
	}
	return nil
}

// CheckTokenIssuer is CheckTrustDomain for the issuer of tokens.
func CheckTokenIssuer(url string) error {
	if url != "" && (len(url) > maxIssuer || !issuerURL().MatchString(url)) {
		return fmt.Errorf("want https://HOST[/PATH] of at most %d bytes, without a last slash", maxIssuer)
	}
	return nil
}

// TrustDomain returns the host of the SPIFFE IDs of a swarm.
func TrustDomain(c *modelv1.Cluster) string {
	if name := c.GetSpec().GetServiceCerts().GetTrustDomain(); name != "" {
		return name
	}
	cluster, _ := id.FromBytes(c.GetId()) // the store has validated it
	return cluster.String() + ".skep"
}

// SpiffeID returns the SPIFFE ID of a service, which is also the claim "sub" of its tokens.
func SpiffeID(c *modelv1.Cluster, service string) string {
	return "spiffe://" + TrustDomain(c) + "/service/" + service
}

// TokenIssuer returns the claim "iss" of the tokens of a swarm.
func TokenIssuer(c *modelv1.Cluster) string {
	return cmp.Or(c.GetSpec().GetServiceCerts().GetTokenIssuer(), "https://"+TrustDomain(c))
}

// Lifetimes returns those of the certificate of a task and of its reserve, which is 0 if it has none. i may be nil.
func Lifetimes(s *modelv1.ServiceCertSettings, i *modelv1.ServiceIdentity) (expiry, reserve time.Duration) {
	if i.GetExpiry() != 0 {
		return time.Duration(i.GetExpiry()), 0
	}
	expiry, reserve = cmp.Or(time.Duration(s.GetExpiry()), defaultExpiry), cmp.Or(time.Duration(s.GetReserve()), defaultReserve)
	if reserve <= expiry {
		return expiry, 0
	}
	return expiry, reserve
}
