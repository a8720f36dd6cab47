package volumespec_test

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/volumespec"
)

func TestAKeptNameLeadsBackToTheFormerName(t *testing.T) {
	t.Parallel()
	at := time.Date(2027, 1, 5, 1, 2, 3, 0, time.FixedZone("east", 2*3600))
	for _, name := range []string{"db", "db-before-20260101-000000"} {
		for _, separator := range []string{"-", "_"} {
			kept := volumespec.KeptName(name, separator, at)
			if want := name + separator + "before-20270104-230203"; kept != want || volumespec.FormerName(kept) != name {
				t.Errorf("got %s, which leads to %s; want %s and %s", kept, volumespec.FormerName(kept), want, name)
			}
		}
	}
	for _, name := range []string{"db", "db-before-upgrade", "db-before-20270104", "db-before-20270104-230203-old", "before-20270104-230203"} {
		if got := volumespec.FormerName(name); got != name {
			t.Errorf("got %s, want %s unchanged", got, name)
		}
	}
}
