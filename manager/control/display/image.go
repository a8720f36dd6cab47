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
