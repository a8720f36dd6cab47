package control

import (
	"slices"
	"unicode"

	"github.com/distribution/reference"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxAuth is the maximum size of registry credentials in bytes. Tokens of cloud providers
// have a few thousand.
const maxAuth = 16 << 10

// registryOf returns the registry of a complete image reference, or "" if the reference
// is invalid.
func registryOf(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return ""
	}
	return reference.Domain(named)
}

// validateCredentials validates the registry credentials of a service. Its errors quote only
// the registry.
func validateCredentials(spec *modelv1.ServiceSpec, auth *modelv1.RegistryAuth, registry string) error {
	if auth == nil {
		return nil
	}
	var f faults.List
	f.Check(auth.GetRegistry() == registry,
		"registry credentials are for %q, but the image is in %s", faults.Truncate(auth.GetRegistry()), registry)
	f.Check(len(auth.GetPassword())+len(auth.GetIdentityToken())+len(auth.GetRegistryToken()) > 0,
		"registry credentials for %s: neither a password nor a token", faults.Truncate(auth.GetRegistry()))
	f.Check(proto.Size(auth) <= maxAuth, "registry credentials for %s: %d bytes, at most %d", faults.Truncate(auth.GetRegistry()), proto.Size(auth), maxAuth)
	f.Check(len(auth.GetUsername()) <= 256 && printable(auth.GetUsername()),
		"registry credentials for %s: the user name is longer than 256 bytes or has characters that cannot be printed", faults.Truncate(auth.GetRegistry()))
	return f.Err(servicespec.Subject(spec))
}

func printable(text string) bool {
	for _, r := range text {
		if !unicode.IsPrint(r) {
			return false
		}
	}
	return true
}

// updateAuths updates the registry credentials of svc. fresh, if not nil, replaces the
// credentials for its registry. Credentials stay while the current, previous or target
// revision or the previous release uses their registry, so a rollback can still pull its image, or the
// run of a job that is in progress. If fresh is empty, all credentials are removed.
func updateAuths(tx *store.Tx, svc *modelv1.Service, fresh *modelv1.RegistryAuth) error {
	if fresh == nil && len(svc.GetRegistryAuths()) == 0 || fresh != nil && proto.Size(fresh) == 0 {
		svc.RegistryAuths = nil
		return nil
	}
	registry := func(number uint64) string {
		return registryOf(tx.Revision(id.Of(svc.GetId()), number).GetTemplate().GetContainer().GetImage())
	}
	if err := validateCredentials(svc.GetSpec(), fresh, registry(svc.GetTarget())); err != nil {
		return err
	}
	auths := slices.Clone(svc.GetRegistryAuths())
	if fresh != nil {
		auths = slices.DeleteFunc(auths, func(a *modelv1.RegistryAuth) bool { return a.GetRegistry() == fresh.GetRegistry() })
		auths = append(auths, fresh)
	}
	used := []string{registry(svc.GetCurrent()), registry(svc.GetPrevious()), registry(svc.GetTarget()), registry(svc.GetPreviousRelease())}
	if run := servicemode.LastRun(svc); run.GetEndedAt() == 0 {
		used = append(used, registry(run.GetRevision()))
	}
	svc.RegistryAuths = slices.DeleteFunc(auths, func(a *modelv1.RegistryAuth) bool { return !slices.Contains(used, a.GetRegistry()) })
	return nil
}

// withoutAuths returns svc without its registry credentials, which no answer may contain.
func withoutAuths(svc *modelv1.Service) *modelv1.Service {
	if len(svc.GetRegistryAuths()) == 0 {
		return svc
	}
	svc = proto.CloneOf(svc)
	svc.RegistryAuths = nil
	return svc
}
