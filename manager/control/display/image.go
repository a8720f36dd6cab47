package display

import (
	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// ImageVerdict returns a verdict for an answer. Its reason can quote a registry.
func ImageVerdict(image reference.Named, v imagetrust.Verdict) *controlv1.ImageVerdict {
	return &controlv1.ImageVerdict{Image: image.String(), Trusted: v.Fault == imagetrust.Trusted, Reason: rpc.OneLine(v.Reason, MaxText), Incomplete: v.Incomplete}
}

// DeletedDigest is the usual reason why a registry does not have the digest that a service pins.
const DeletedDigest = "a registry can delete a digest after its tag has moved to another image"

// ImageTag returns an image without its digest, for a command that resolves the tag again. If the image has no tag, the
// user must replace the word TAG.
func ImageTag(image reference.Named) string {
	if tagged, is := image.(reference.Tagged); is {
		return reference.FamiliarName(image) + ":" + tagged.Tag()
	}
	return reference.FamiliarName(image) + ":TAG"
}
