package control

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// pinImage gives the template the digest that the manager has checked, because some clients send only a tag. Without an answer
// of the registry, the tag that the service has keeps its digest.
func (a *admission) pinImage() error {
	c, stored := a.template.GetContainer(), a.running.GetContainer().GetImage()
	tagged, _, _ := strings.Cut(stored, "@")
	switch {
	case c == nil:
	case a.image.pinned != "":
		c.Image = a.image.pinned
	case a.image.failure != nil && hasImageOf(a.template, &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: tagged}}):
		c.Image, a.warnings = stored, append(a.warnings, fmt.Sprintf("service %s keeps the digest of its image: %v", a.name, a.image.failure))
	}
	return nil
}

// keepImageProofs adds the new proofs. It then drops those of images that the service no longer uses.
func (a *admission) keepImageProofs() error {
	added := false
	for _, proof := range append(a.proofs, a.image.proof) {
		var changed bool
		a.svc.ImageProofs, changed = imagetrust.WithProof(a.svc.GetImageProofs(), proof)
		added = added || changed
	}
	if !added {
		return nil
	}
	used := lookup.Images(a.tx.Snapshot, a.svc, append(lookup.UsedRevisions(a.tx.Snapshot, a.svc), a.svc.GetPreviousRelease()))
	a.svc.ImageProofs = slices.DeleteFunc(a.svc.ImageProofs, func(p *modelv1.ImageProof) bool {
		return !slices.ContainsFunc(used, func(image reference.Named) bool { return imagetrust.Pinned(image) == p.GetImage() })
	})
	return nil
}

// checkImageTrust refuses a new image that the enforced rules do not trust. An image that stays only gets a warning, so that a
// change of the rules blocks no scale, restart or rotation.
func (a *admission) checkImageTrust() error {
	trust, target := a.tx.Cluster().GetImageTrust(), a.templateOf(a.svc.GetTarget())
	if backupspec.HasImage(target) {
		return inSetting(imageSetting, a.checkBackupImage(target))
	}
	if len(trust.GetRules()) == 0 {
		return nil
	}
	image, err := reference.ParseNormalizedNamed(target.GetContainer().GetImage())
	if err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: image: %v", a.name, err)
	}
	v := a.image.explain(imagetrust.Judge(trust, image, a.svc.GetImageProofs()))
	if v.Fault == imagetrust.Trusted || a.image.assumed && v.Fault != imagetrust.NoRule {
		return nil
	}
	text := fmt.Sprintf("service %s: image %s is not trusted: %s", a.name, reference.FamiliarString(image), v.Reason)
	if !trust.GetEnforce() || a.old != nil && hasImageOf(target, a.running) {
		a.warnings = append(a.warnings, text)
		return nil
	}
	if a.running == nil {
		text = phrase.WithoutService(text)
	}
	return inSetting(imageSetting, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s", text), trustHint(trust, v.Fault, image, a.name)))
}

// checkBackupImage takes the place of the rules for the image that the nodes make.
func (a *admission) checkBackupImage(target *modelv1.TaskTemplate) error {
	if a.tx.Cluster().GetFips() {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: the swarm requires FIPS 140-3 mode, and restic encrypts with algorithms that it does not approve", a.name),
			"mount a snapshot of the volume in a job with a backup program of your own")
	}
	if err := backupspec.CheckTemplate(target); err != nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: image %s: %v", a.name, backupspec.Image, err),
			`this image only runs the jobs of "ctl volume backup" and "ctl volume restore"; use an image of your own for others`)
	}
	if err := backupspec.CheckSaved(target); err != nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: %v", a.name, err), "set the volumes of the job with: ctl volume backup create VOLUME...")
	}
	return nil
}

func trustHint(trust *modelv1.ImageTrust, fault imagetrust.Fault, image reference.Named, service string) string {
	pinned := cmp.Or(imagetrust.Pinned(image), image.Name()+"@DIGEST")
	switch fault {
	case imagetrust.NoRule:
		return "an admin can allow its repository: ctl image trust add " + image.Name()
	case imagetrust.NoDigest:
		return "name the image instead of a rollback: ctl service update --image " + reference.FamiliarString(image) + " " + service
	case imagetrust.NoSignature:
		if imagetrust.HasIdentity(imagetrust.RuleOf(trust, image)) {
			return `a signer of its rule must sign it, an identity in its own pipeline; if one has, compare the reason with "ctl image trust ls" and "ctl image trust root"`
		}
		return "sign it: cosign sign --key KEY " + pinned
	case imagetrust.NoVerifier:
		return "repeat the command; if skep-verify is missing, install the release again on each manager"
	}
	return "without its registry, the service must name the image with its digest, and an admin must allow that one: ctl image trust add " + pinned
}
