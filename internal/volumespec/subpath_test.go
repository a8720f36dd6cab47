package volumespec

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestASubpathStaysInItsVolume(t *testing.T) {
	t.Parallel()
	for subpath, valid := range map[string]bool{"": true, ".": true, "a/../b": true, "..a": true, "aux": true, "/a": false, "..": false, "a/../../b": false} {
		err := ValidateMount(&modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data", VolumeSubpath: subpath})
		if (err == nil) != valid {
			t.Errorf("subpath %q: got %v, want valid = %v", subpath, err, valid)
		}
	}
}
