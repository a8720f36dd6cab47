// Package imagetrust decides whether the rules of a swarm trust an image.
//
//	proof, whyNot := imagetrust.Prove(trust, image, signatures)
//	verdict := imagetrust.Judge(trust, image, proofs)
//
// [Add], [Remove] and [Enforce] change the rules. Package agent/containerd/images reads signatures from registries, package verifier
// verifies those of identities, and package manager/control stores the proofs with the services.
//
// Invariants: it is pure. A verdict depends only on the present rules and on proofs, so it needs no registry. A signed
// text is read only after its signature is verified.
package imagetrust

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ParsePattern returns a pattern with complete names: "docker.io/library/nginx" for "nginx".
func ParsePattern(text string) (string, error) {
	pattern, err := completePattern(text)
	if err != nil {
		return "", fmt.Errorf("pattern %q: %w", faults.Truncate(text), err)
	}
	return pattern, nil
}

func completePattern(text string) (string, error) {
	if text == "*" {
		return text, nil
	}
	const rest = "/a/b" // two parts, so that docker.io/* does not become docker.io/library/*
	prefix, isPrefix := strings.CutSuffix(text, "/*")
	if isPrefix {
		text = prefix + rest
	}
	named, err := reference.ParseNormalizedNamed(text)
	switch _, hasTag := named.(reference.Tagged); {
	case err != nil:
		return "", errors.New("want REPOSITORY, REPOSITORY@DIGEST, PREFIX/* or *")
	case isPrefix:
		return strings.TrimSuffix(named.Name(), rest) + "/*", nil
	case Pinned(named) != "":
		return Pinned(named), nil
	case hasTag:
		return "", errors.New("a tag can change, so a rule has none; want REPOSITORY or REPOSITORY@DIGEST")
	}
	return named.Name(), nil
}

// Pinned returns REPOSITORY@DIGEST, or "" for an image without a digest.
func Pinned(image reference.Named) string {
	if pinned, is := image.(reference.Digested); is {
		return image.Name() + "@" + pinned.Digest().String()
	}
	return ""
}

// isDigestRule reports whether a rule trusts one image, without a proof.
func isDigestRule(r *modelv1.ImageRule) bool { return strings.Contains(r.GetPattern(), "@") }

// RuleOf returns the rule for an image: that of its digest, of its repository, or of the longest prefix. It returns nil if
// there is none.
func RuleOf(trust *modelv1.ImageTrust, image reference.Named) *modelv1.ImageRule {
	return ruleFor(trust, image.Name(), Pinned(image))
}

// ruleFor is RuleOf for a repository or a pattern. pinned may be empty.
func ruleFor(trust *modelv1.ImageTrust, name, pinned string) (best *modelv1.ImageRule) {
	longest := -1
	for _, r := range trust.GetRules() {
		prefix, isPrefix := strings.CutSuffix(r.GetPattern(), "*")
		switch {
		case r.GetPattern() == pinned:
			return r
		case r.GetPattern() == name, isPrefix && strings.HasPrefix(name, prefix) && len(prefix) > longest:
			best, longest = r, len(prefix)
		}
	}
	return best
}

// CoversRepository reports whether the rules can trust an image in the repository of image.
func CoversRepository(trust *modelv1.ImageTrust, image reference.Named) bool {
	return RuleOf(trust, image) != nil ||
		slices.ContainsFunc(trust.GetRules(), func(r *modelv1.ImageRule) bool { return strings.HasPrefix(r.GetPattern(), image.Name()+"@") })
}
