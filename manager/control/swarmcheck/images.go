package swarmcheck

import (
	"slices"

	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	addRule     = "ctl image trust add "
	checkImages = "ctl image trust check"
	enforce     = "ctl image trust enforce"
	// maxProposals limits the proposed rules, and the proposed updates. For more rules, the user chooses a prefix.
	maxProposals = 20
	// loadedImageNote follows the detail if a command resolves a tag. The state does not show whether an image was loaded.
	loadedImageNote = `; an update with only a tag takes the registry's image of that name, so add @DIGEST to one from "ctl image load"`
)

func imageTrust(snap *store.Snapshot) weaknesses {
	trust := snap.Cluster().GetImageTrust()
	if trust.GetEnforce() {
		trustsAll := slices.ContainsFunc(trust.GetRules(), func(r *modelv1.ImageRule) bool { return r.GetPattern() == "*" && len(r.GetSigners()) == 0 })
		return weakIf(trustsAll, "the rule * has no signer; sign the running images first", addRule+"--key FILE '*'")
	}
	var rules, updates []string
	for svc := range snap.Services() {
		for i, image := range lookup.RunningImages(snap, svc) {
			if imagetrust.IsBuiltIn(image) {
				continue
			}
			if imagetrust.Judge(trust, image, nil).Fault == imagetrust.NoRule {
				rules = append(rules, addRule+image.Name())
			}
			if i == 0 && imagetrust.Pinned(image) == "" && !svc.GetRemoving() {
				updates = append(updates, pin(trust, svc, image)...)
			}
		}
	}
	slices.Sort(rules)
	if rules = slices.Compact(rules); len(rules)+len(trust.GetRules()) == 0 || len(rules) > maxProposals {
		rules = []string{addRule + "'REGISTRY/PROJECT/*'"}
	}
	detail := "it has no rules for images"
	if len(trust.GetRules()) > 0 {
		detail = "the rules for images only warn"
	}
	if len(updates) > 0 {
		detail += loadedImageNote
	}
	slices.Sort(updates)
	return weakness(wholeSwarm, detail, slices.Concat(rules, updates[:min(len(updates), maxProposals)], []string{checkImages, enforce})...)
}

// pin returns the command that adds the digest to the image of a service.
func pin(trust *modelv1.ImageTrust, svc *modelv1.Service, image reference.Named) []string {
	name := reference.FamiliarString(image)
	if needsDigest(trust, image) {
		name += "@DIGEST"
	}
	return update(svc, "--image", name)
}

// needsDigest reports whether only digests of the repository have rules, as those of loaded images.
func needsDigest(trust *modelv1.ImageTrust, image reference.Named) bool {
	return imagetrust.RuleOf(trust, image) == nil && imagetrust.CoversRepository(trust, image)
}

func untrustedImages(snap *store.Snapshot) (found weaknesses) {
	trust := snap.Cluster().GetImageTrust()
	if len(trust.GetRules()) == 0 {
		return nil
	}
	for svc := range snap.Services() {
		for i, image := range lookup.RunningImages(snap, svc) {
			if v := imagetrust.Judge(trust, image, svc.GetImageProofs()); v.Fault != imagetrust.Trusted && !svc.GetRemoving() {
				detail := reference.FamiliarString(image) + ": " + v.Reason
				if i == 0 && imagetrust.Pinned(image) == "" && !needsDigest(trust, image) {
					detail += loadedImageNote
				}
				found = append(found, serviceWeakness(svc, i == 0, detail, mendImage(trust, svc, image, v.Fault))...)
				break
			}
		}
	}
	return found
}

// mendImage needs no quotes, because a valid image has no character of a shell.
func mendImage(trust *modelv1.ImageTrust, svc *modelv1.Service, image reference.Named, fault imagetrust.Fault) (commands []string) {
	switch fault {
	case imagetrust.NoRule:
		commands = []string{addRule + image.Name()}
	case imagetrust.NoSignature:
		if !imagetrust.HasIdentity(imagetrust.RuleOf(trust, image)) { // only its pipeline can sign as an identity
			commands = []string{"cosign sign --key KEY " + imagetrust.Pinned(image)}
		}
	}
	if imagetrust.Pinned(image) == "" {
		return append(commands, pin(trust, svc, image)...)
	}
	return append(commands, checkImages)
}
