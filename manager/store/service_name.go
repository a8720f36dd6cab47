package store

import (
	"iter"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ServicesWithCertifiedHostnames walks by id the services whose target template has an identity and a host name. It does not
// read the other services.
func (s *Snapshot) ServicesWithCertifiedHostnames() iter.Seq[*modelv1.Service] {
	return func(yield func(*modelv1.Service) bool) {
		for r := range s.state.revisions.run(revisionWithCertifiedHostname, &modelv1.Revision{}, func(*modelv1.Revision) bool { return true }) {
			if svc := s.state.service(r.GetService()); svc.GetTarget() == r.GetNumber() && !yield(svc) {
				return
			}
		}
	}
}

// HasServiceNamed reports whether a service has a name, ignoring case as DNS does. The name must be in ASCII.
func (s *Snapshot) HasServiceNamed(name string) bool { return s.hasServiceSpelled("", name) }

// hasServiceSpelled tries both cases of each letter in rest, and gives up a prefix with which no service name begins. So it
// does not read the names of all services.
func (s *Snapshot) hasServiceSpelled(prefix, rest string) bool {
	if rest == "" {
		return s.Claim(ClaimServiceName, prefix) != nil
	}
	for range s.ClaimsOn(ClaimServiceName, prefix) {
		lower, upper := strings.ToLower(rest[:1]), strings.ToUpper(rest[:1])
		return s.hasServiceSpelled(prefix+lower, rest[1:]) || upper != lower && s.hasServiceSpelled(prefix+upper, rest[1:])
	}
	return false
}
