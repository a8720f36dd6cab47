package serviceca

import (
	"cmp"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/identityspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxRootDelay is the time that the nodes get to learn of the next root before it signs.
	maxRootDelay = 10 * time.Minute
	// tokenKeyDelay is the same for a key for tokens. Clouds keep the keys of an issuer in a cache.
	tokenKeyDelay = 24 * time.Hour
	// clockMargin keeps a key trusted on a node whose clock is ahead.
	clockMargin = time.Hour
	// maxKeys limits the trusted keys of each kind. A further rotation is refused, unless it is immediate.
	maxKeys = 8
)

// A Rotation says when keys are replaced.
type Rotation struct {
	At time.Time
	// Immediate ends the trust in all former keys at once.
	Immediate bool
	// Expiry is the lifetime of certificates in the swarm, and Longest that of the longest one or of a reserve.
	Expiry, Longest time.Duration
}

// Rotate returns the record after a rotation. old is nil for the first keys.
func Rotate(old *modelv1.ServiceCA, next Keys, r Rotation) (*modelv1.ServiceCA, error) {
	root, token := proto.CloneOf(next.root), proto.CloneOf(next.token)
	given, err := addGivenKey(old.GetGivenKeys(), root)
	if err != nil {
		return nil, err
	}
	if old == nil || r.Immediate {
		out := &modelv1.ServiceCA{Roots: []*modelv1.ServiceKey{root}, TokenKeys: []*modelv1.ServiceKey{token}, Number: NewNumber(), GivenKeys: given}
		if old != nil {
			out.DistrustedAt = r.At.UnixNano()
		}
		return out, nil
	}
	out := Prune(old, r.At)
	if until := max(fullUntil(out.GetRoots()), fullUntil(out.GetTokenKeys())); until != 0 {
		return nil, fmt.Errorf("the services still trust the keys of %d rotations, which is the limit; wait until %s, or end all with --now", maxKeys-1,
			time.Unix(0, until).UTC().Format(time.RFC3339))
	}
	last := NewestRoot(out)
	// A task with only the former root lasts for one lifetime, and the certificate that a peer gets at its end for another.
	longest := max(r.Longest, time.Unix(0, old.GetFormerSettingsUntil()).Sub(r.At))
	out.Roots = succeed(out.GetRoots(), root, r.At.Add(min(maxRootDelay, r.Expiry/6)), 2*longest)
	out.TokenKeys = succeed(out.GetTokenKeys(), token, r.At.Add(tokenKeyDelay), identityspec.FileTokenLife)
	out.Number, out.GivenKeys = NewNumber(), given
	return out, crossSign(root, last, r.At)
}

// fullUntil returns the time at which there is room for another key, or 0 if there is room now.
func fullUntil(keys []*modelv1.ServiceKey) int64 {
	if len(keys) < maxKeys {
		return 0
	}
	former := keys[:len(keys)-1]
	return slices.MinFunc(former, func(a, b *modelv1.ServiceKey) int { return cmp.Compare(a.GetTrustedUntil(), b.GetTrustedUntil()) }).GetTrustedUntil()
}

// NewNumber returns ServiceCA.number after a change. It is random, so that no number returns after a restore, and small enough for
// every reader of JSON.
func NewNumber() uint64 {
	return 1 + mathrand.Uint64N(1<<52) //nolint:gosec // it is no secret
}

// succeed appends a key that signs from a time. The last one stays trusted for overlap after that.
func succeed(keys []*modelv1.ServiceKey, next *modelv1.ServiceKey, from time.Time, overlap time.Duration) []*modelv1.ServiceKey {
	next.SignsFrom, keys[len(keys)-1].TrustedUntil = from.UnixNano(), from.Add(overlap+clockMargin).UnixNano()
	return append(keys, next)
}

// crossSign lets the leaves of next lead to each former root until the trust in that ends, for programs that have not read the
// roots again. It links no CA of an operator, whose company would then vouch for the other key, or the reverse.
func crossSign(next, last *modelv1.ServiceKey, now time.Time) error {
	if next.GetGiven() || last.GetGiven() {
		return nil
	}
	by, err := parseIssuer(last)
	if err != nil {
		return err
	}
	root, err := x509.ParseCertificate(next.GetPublic())
	if err != nil {
		return err
	}
	template := rootTemplate(root.Subject, root.NotBefore, time.Unix(0, last.GetTrustedUntil()))
	template.SubjectKeyId = root.SubjectKeyId
	cross, err := x509.CreateCertificate(rand.Reader, template, by.root, root.PublicKey, by.key)
	if err != nil {
		return fmt.Errorf("certify the next root for services: %w", err)
	}
	next.Chain = append([][]byte{cross}, by.crossChainAt(now)...)
	return nil
}

// Prune returns the record without the keys that are no longer trusted, and without the private keys that no longer sign.
func Prune(old *modelv1.ServiceCA, now time.Time) *modelv1.ServiceCA {
	out := proto.CloneOf(old)
	for _, keys := range []*[]*modelv1.ServiceKey{&out.Roots, &out.TokenKeys} {
		for _, k := range (*keys)[:signing(*keys, now)] {
			k.PrivateKey = nil
		}
		*keys = Trusted(*keys, now)
	}
	return out
}

// signing returns the position of the key that signs. If the clock is behind that of a former leader, it is the oldest one with
// a private key.
func signing(keys []*modelv1.ServiceKey, now time.Time) int {
	for i, k := range slices.Backward(keys) {
		if k.GetSignsFrom() <= now.UnixNano() || i == 0 || len(keys[i-1].GetPrivateKey()) == 0 {
			return i
		}
	}
	return 0
}

// NewestRoot returns the root that signs, or the one that will sign after a rotation. It returns nil without a record.
func NewestRoot(record *modelv1.ServiceCA) *modelv1.ServiceKey {
	if roots := record.GetRoots(); len(roots) > 0 {
		return roots[len(roots)-1]
	}
	return nil
}

// End returns when the newest CA expires. ok is false without one.
func End(record *modelv1.ServiceCA) (at time.Time, ok bool) {
	i, err := parseIssuer(NewestRoot(record))
	if err != nil {
		return at, false
	}
	return i.root.NotAfter, true
}

// Trusted returns the keys that verifiers trust at a time.
func Trusted(keys []*modelv1.ServiceKey, now time.Time) []*modelv1.ServiceKey {
	return slices.DeleteFunc(slices.Clone(keys), func(k *modelv1.ServiceKey) bool {
		return k.GetTrustedUntil() != 0 && k.GetTrustedUntil() <= now.UnixNano()
	})
}

// Public returns a record without its private keys. record may be nil.
func Public(record *modelv1.ServiceCA) *modelv1.ServiceCA {
	out := proto.CloneOf(record)
	for _, k := range slices.Concat(out.GetRoots(), out.GetTokenKeys()) {
		k.PrivateKey = nil
	}
	return out
}

// Bundle returns what verifies the certificates and tokens of a swarm, or nil if that has no CA for services.
func Bundle(c *modelv1.Cluster) *modelv1.TrustBundle {
	record := c.GetServiceCa()
	if record == nil {
		return nil
	}
	public := func(keys []*modelv1.ServiceKey) (out []*modelv1.ServiceKey) {
		for _, k := range keys {
			out = append(out, &modelv1.ServiceKey{Public: k.GetPublic(), TrustedUntil: k.GetTrustedUntil()})
		}
		return out
	}
	return &modelv1.TrustBundle{
		Domain: identityspec.TrustDomain(c), Roots: public(record.GetRoots()), TokenKeys: public(record.GetTokenKeys()), Number: record.GetNumber(), DistrustedAt: record.GetDistrustedAt(),
	}
}

// vanishedTrust is how long a key stays trusted that the managers have forgotten. It is longer than the default reserve.
const vanishedTrust = 25 * time.Hour

// Follow returns the bundle of a task after the managers have sent next. A key that they have forgotten without an immediate
// rotation stays for a while: after the restore of an older backup, tasks on other nodes still have its certificates.
func Follow(old, next *modelv1.TrustBundle, now time.Time) *modelv1.TrustBundle {
	if old == nil || next == nil || old.GetDistrustedAt() != next.GetDistrustedAt() {
		return cmp.Or(next, old)
	}
	keep := func(had, has []*modelv1.ServiceKey) []*modelv1.ServiceKey {
		for _, k := range Trusted(had, now) {
			if len(has) < 2*maxKeys && !Contains(has, k.GetPublic()) {
				has = append(has, &modelv1.ServiceKey{Public: k.GetPublic(), TrustedUntil: cmp.Or(k.GetTrustedUntil(), now.Add(vanishedTrust).UnixNano())})
			}
		}
		return has
	}
	out := proto.CloneOf(next)
	out.Roots, out.TokenKeys = keep(old.GetRoots(), out.GetRoots()), keep(old.GetTokenKeys(), out.GetTokenKeys())
	return out
}

// Contains reports whether one of the keys has this root certificate or public key.
func Contains(keys []*modelv1.ServiceKey, public []byte) bool {
	return slices.ContainsFunc(keys, func(k *modelv1.ServiceKey) bool { return string(k.GetPublic()) == string(public) })
}
