package imagetrust

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Add refuses a change after which the rules exceed one of these limits.
const (
	maxRules   = 200
	maxSigners = 8
	maxBytes   = 256 << 10
)

// MaxRootBytes limits the root of Sigstore. A larger one is refused.
const MaxRootBytes = 64 << 10

var signerName = lazy.Regexp(`^[\w.@+-]{1,100}$`)

// ErrNoRule means that the swarm has no rule with a pattern, or that the rule has no such signer.
var ErrNoRule = errors.New("not found")

// Mode returns "enforce", "warn", or "off" for a swarm without rules.
func Mode(trust *modelv1.ImageTrust) string {
	switch {
	case trust.GetEnforce():
		return "enforce"
	case !IsOff(trust):
		return "warn"
	}
	return "off"
}

// IsOff reports whether the swarm neither has rules nor enforces them.
func IsOff(trust *modelv1.ImageTrust) bool { return !trust.GetEnforce() && len(trust.GetRules()) == 0 }

// edit returns a copy of trust, and the position of the rule with a pattern.
func edit(trust *modelv1.ImageTrust, text string) (next *modelv1.ImageTrust, pattern string, at int, found bool, err error) {
	if pattern, err = ParsePattern(text); err != nil {
		return nil, "", 0, false, err
	}
	next = cmp.Or(proto.CloneOf(trust), &modelv1.ImageTrust{})
	at, found = slices.BinarySearchFunc(next.GetRules(), pattern, func(r *modelv1.ImageRule, p string) int { return strings.Compare(r.GetPattern(), p) })
	return next, pattern, at, found, nil
}

// Add returns the rules with one more, or with more signers in the rule that has the same pattern.
func Add(trust *modelv1.ImageTrust, added *modelv1.ImageRule) (*modelv1.ImageTrust, error) {
	next, pattern, at, found, err := edit(trust, added.GetPattern())
	if err != nil {
		return nil, err
	}
	if !found {
		next.Rules = slices.Insert(next.Rules, at, &modelv1.ImageRule{Pattern: pattern})
	}
	rule := next.GetRules()[at]
	for _, s := range added.GetSigners() {
		if err := addSigner(rule, s); err != nil {
			return nil, fmt.Errorf("rule %s: %w", pattern, err)
		}
	}
	if len(next.GetRules()) > maxRules || proto.Size(next)-len(next.GetSigstoreRoot()) > maxBytes {
		return nil, fmt.Errorf("rule %s: a swarm has at most %d rules, with %d KiB; use a prefix, such as REGISTRY/PROJECT/*", pattern, maxRules, maxBytes>>10)
	}
	return next, nil
}

func addSigner(rule *modelv1.ImageRule, s *modelv1.ImageSigner) error {
	switch err := checkSigner(s); {
	case isDigestRule(rule):
		return errors.New("a digest names exactly one image, so its rule has no signers")
	case err != nil:
		return err
	case slices.ContainsFunc(rule.GetSigners(), func(o *modelv1.ImageSigner) bool { return isSame(o, s) }):
		return nil
	case len(rule.GetSigners()) == maxSigners:
		return fmt.Errorf("at most %d signers", maxSigners)
	}
	name := cmp.Or(s.GetIdentity(), s.GetName())
	if !isIdentity(s) && slices.ContainsFunc(rule.GetSigners(), func(o *modelv1.ImageSigner) bool { return o.GetName() == name }) { // cosign calls each key cosign.pub
		name = fmt.Sprintf("%s-%.4x", name, signerID(nil, s))
	}
	rule.Signers = append(rule.Signers, &modelv1.ImageSigner{Name: name, PublicKey: s.GetPublicKey(), Issuer: s.GetIssuer(), Identity: s.GetIdentity(), Source: s.GetSource()})
	return nil
}

func checkSigner(s *modelv1.ImageSigner) error {
	if isIdentity(s) {
		return CheckIdentity(s)
	}
	if !signerName().MatchString(s.GetName()) {
		return fmt.Errorf("signer %q: want a name of at most 100 letters, digits and . _ @ + -", faults.Truncate(s.GetName()))
	}
	if _, err := parseKey(s.GetPublicKey()); err != nil {
		return fmt.Errorf("signer %s: %w", s.GetName(), err)
	}
	return nil
}

func isSame(a, b *modelv1.ImageSigner) bool { return bytes.Equal(signerID(nil, a), signerID(nil, b)) }

// Remove returns the rules without some signers of one, or without the rule if removed has no signers. It refuses a removal
// that would end a check: that of a rule's last signer, and of the last enforced rule.
func Remove(trust *modelv1.ImageTrust, removed *modelv1.ImageRule) (*modelv1.ImageTrust, error) {
	next, pattern, at, found, err := edit(trust, removed.GetPattern())
	switch {
	case err != nil:
		return nil, err
	case !found:
		return nil, fmt.Errorf("rule %s: %w", pattern, ErrNoRule)
	case len(removed.GetSigners()) > 0:
		return next, removeSigners(next.GetRules()[at], removed.GetSigners())
	case len(next.GetRules()) == 1 && next.GetEnforce():
		return nil, fmt.Errorf(`rule %s: it is the last one, and without rules every image may run; add another one, or first run "ctl image trust warn"`, pattern)
	}
	next.Rules = slices.Delete(next.Rules, at, at+1)
	return nilIfEmpty(next), nil
}

func nilIfEmpty(trust *modelv1.ImageTrust) *modelv1.ImageTrust {
	if proto.Size(trust) == 0 {
		return nil
	}
	return trust
}

func removeSigners(rule *modelv1.ImageRule, removed []*modelv1.ImageSigner) error {
	for _, s := range removed {
		had := len(rule.GetSigners())
		rule.Signers = slices.DeleteFunc(rule.Signers, func(o *modelv1.ImageSigner) bool {
			return isSame(o, s) || len(s.GetPublicKey()) == 0 && !isIdentity(s) && (s.GetName() == o.GetName() || s.GetName() == describe(o))
		})
		if len(rule.GetSigners()) == had {
			return fmt.Errorf("rule %s: signer %.*q: %w", rule.GetPattern(), maxName, describe(s), ErrNoRule)
		}
	}
	if len(rule.GetSigners()) == 0 {
		return fmt.Errorf("rule %s: without its last signer it would trust unsigned images; add another signer first", rule.GetPattern())
	}
	return nil
}

// Enforce returns the rules in another mode.
func Enforce(trust *modelv1.ImageTrust, enforce bool) (*modelv1.ImageTrust, error) {
	if enforce && len(trust.GetRules()) == 0 {
		return nil, errors.New("the swarm has no rules to enforce; add one: ctl image trust add PATTERN")
	}
	return nilIfEmpty(&modelv1.ImageTrust{Enforce: enforce, Rules: trust.GetRules(), SigstoreRoot: trust.GetSigstoreRoot()}), nil
}

// WithRoot returns the rules with another root of Sigstore, which package verifier has accepted.
func WithRoot(trust *modelv1.ImageTrust, root []byte) *modelv1.ImageTrust {
	return nilIfEmpty(&modelv1.ImageTrust{Enforce: trust.GetEnforce(), Rules: trust.GetRules(), SigstoreRoot: root})
}

// Surprise returns a warning if the addition or removal of a whole rule leaves its images with other demands than a user
// would expect, or "". next has the result.
func Surprise(old, next *modelv1.ImageTrust, changed *modelv1.ImageRule) string {
	pattern, _ := ParsePattern(changed.GetPattern()) // "" after an error
	before, after := ruleFor(old, pattern, pattern), ruleFor(next, pattern, pattern)
	switch {
	case before.GetPattern() != pattern || len(before.GetSigners()) == 0 || len(changed.GetSigners()) > 0 || after == nil:
		return ""
	case after.GetPattern() == pattern:
		return "rule " + pattern + " keeps its signers: " + strings.Join(SignerNames(after), ", ")
	case len(after.GetSigners()) == 0:
		return "the images of " + pattern + " now need no signature, because rule " + after.GetPattern() + " applies"
	}
	return ""
}

// SignerNames returns the names of a rule's signers, those of identities with their issuers and sources.
func SignerNames(rule *modelv1.ImageRule) (names []string) {
	for _, s := range rule.GetSigners() {
		names = append(names, describe(s))
	}
	return names
}

// describe is also a part of [Changes], so its text never changes.
func describe(s *modelv1.ImageSigner) string {
	switch name := cmp.Or(s.GetName(), s.GetIdentity()); {
	case !isIdentity(s):
		return name
	case s.GetSource() == "":
		return fmt.Sprintf("%s (issuer %s)", name, s.GetIssuer())
	default:
		return fmt.Sprintf("%s (issuer %s, source %s)", name, s.GetIssuer(), s.GetSource())
	}
}

// Changes describes the differences between two versions of the rules. The audit trail stores the texts, so they never change.
func Changes(old, next *modelv1.ImageTrust) (all []string) {
	find := func(trust *modelv1.ImageTrust, like *modelv1.ImageRule) *modelv1.ImageRule {
		if at := slices.IndexFunc(trust.GetRules(), func(r *modelv1.ImageRule) bool { return r.GetPattern() == like.GetPattern() }); at >= 0 {
			return trust.GetRules()[at]
		}
		return nil
	}
	for _, r := range old.GetRules() {
		if find(next, r) == nil {
			all = append(all, "no image rule "+r.GetPattern())
		}
	}
	for _, r := range next.GetRules() {
		was, name := find(old, r), "image rule "+r.GetPattern()
		if was == nil {
			all = append(all, name)
		}
		all = slices.Concat(all, onlyIn(r, was, name+" gains "), onlyIn(was, r, name+" loses "))
	}
	switch root := next.GetSigstoreRoot(); {
	case bytes.Equal(root, old.GetSigstoreRoot()):
	case len(root) == 0:
		all = append(all, "sigstore root of the release")
	default:
		all = append(all, fmt.Sprintf("sigstore root sha256:%.8x", keyID(root)))
	}
	if Mode(old) != Mode(next) {
		all = append(all, "image trust "+Mode(next))
	}
	return all
}

// onlyIn describes the signers of a rule that another one lacks, each after prefix.
func onlyIn(rule, other *modelv1.ImageRule, prefix string) (texts []string) {
	for _, s := range rule.GetSigners() {
		switch {
		case slices.ContainsFunc(other.GetSigners(), func(o *modelv1.ImageSigner) bool { return isSame(o, s) }):
		case isIdentity(s):
			texts = append(texts, prefix+"identity "+describe(s))
		default:
			texts = append(texts, fmt.Sprintf("%skey %s (sha256:%.8x)", prefix, s.GetName(), keyID(s.GetPublicKey())))
		}
	}
	return texts
}
