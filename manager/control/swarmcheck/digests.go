package swarmcheck

import (
	"fmt"
	"maps"
	"slices"

	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Digest is an image that a service pins, with the answer of its registry.
type Digest struct {
	Service *modelv1.Service
	Image   reference.Canonical
	// IsMissing is true if the registry has answered that it does not have the digest. Failure is why there is no answer.
	IsMissing bool
	Failure   error

	ofTarget bool
}

// DigestsInUse returns the digests that new tasks can need from a registry. The caller asks the registries, and passes the
// digests with the answers to [Run].
func DigestsInUse(snap *store.Snapshot) (digests []Digest) {
	for svc := range snap.Services() {
		if svc.GetRemoving() || svc.GetOneOff() != nil {
			continue
		}
		for i, image := range lookup.RunningImages(snap, svc) {
			if pinned, is := image.(reference.Canonical); is && !lookup.IsLoaded(snap, pinned) {
				digests = append(digests, Digest{Service: svc, Image: pinned, ofTarget: i == 0})
			}
		}
	}
	return digests
}

// missingDigests finds the services that pin a digest that their registry does not have.
func missingDigests(digests []Digest) (found weaknesses) {
	for _, d := range digests {
		if !d.IsMissing {
			continue
		}
		detail := fmt.Sprintf("it pins %s, which the registry does not have", reference.FamiliarString(d.Image))
		if d.ofTarget {
			detail += "; " + display.DeletedDigest
		}
		found = append(found, serviceWeakness(d.Service, d.ofTarget, detail, update(d.Service, "--image", display.ImageTag(d.Image)))...)
	}
	return found
}

// uncheckedDigests returns a line for each registry with digests that have no answer, with the first of their failures.
func uncheckedDigests(digests []Digest) (lines []string) {
	byRegistry := map[string][]Digest{}
	for _, d := range digests {
		if registry := reference.Domain(d.Image); d.Failure != nil {
			byRegistry[registry] = append(byRegistry[registry], d)
		}
	}
	for _, registry := range slices.Sorted(maps.Keys(byRegistry)) {
		failed := byRegistry[registry]
		which := "the image of " + failed[0].Service.GetSpec().GetName()
		if len(failed) > 1 {
			which += fmt.Sprintf(" and %d more", len(failed)-1)
		}
		lines = append(lines, rpc.OneLine(fmt.Sprintf("%s at %s: %v", which, registry, failed[0].Failure), display.MaxText))
	}
	return lines[:min(len(lines), maxWeaknesses)]
}
