package containerd

import (
	"strings"
	"testing"
)

func TestASnapshotIsReadWithoutAWritableLayer(t *testing.T) {
	t.Parallel()
	for options, want := range map[string]string{
		"rbind rw": "rbind ro",
		"workdir=/w upperdir=/u lowerdir=/b:/a index=off": "index=off lowerdir=/u:/b:/a ro",
	} {
		if got := strings.Join(readOnlyOptions(strings.Fields(options)), " "); got != want {
			t.Errorf("%s: got %q, want %q", options, got, want)
		}
	}
}
