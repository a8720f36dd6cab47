package images

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
)

func TestAnImageListsTheLatestServices(t *testing.T) {
	t.Parallel()
	first, last := id.New(), id.New()
	label := addService(privateImage, first)
	if !mayRun(label, first) || mayRun(label, last) || mayRun(privateImage, first) || !mayRun("", last) {
		t.Errorf("label %q: want only the service %s to run the image", label, first)
	}
	if again := addService(label, first); again != label {
		t.Errorf("label %q after the same service, want %q", again, label)
	}
	for range maxImageServices - 1 {
		label = addService(label, id.New())
	}
	if !mayRun(label, first) {
		t.Errorf("the label has lost a service after %d", maxImageServices)
	}
	label = addService(label, last)
	if mayRun(label, first) || !mayRun(label, last) || !strings.HasPrefix(label, privateImage+" ") || len(labelServices+label) > 4096 {
		t.Errorf("a label of %d bytes, want one that containerd accepts, with the last service instead of the first", len(label))
	}
}
