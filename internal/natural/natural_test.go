package natural_test

import (
	"slices"
	"testing"
	"testing/quick"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-project/skep/internal/natural"
)

func TestNumbersInNamesAreComparedByValue(t *testing.T) {
	t.Parallel()
	want := []string{"", "dev", "dev1", "dev01", "dev2", "dev10", "dev10a", "web.2", "web.10", "web.100000000000000000000000"}
	got := slices.Clone(want)
	slices.Reverse(got)
	slices.SortFunc(got, natural.Compare)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("order differs (-want +got):\n%s", diff)
	}
	turned := func(a, b string) bool {
		return natural.Compare(a, b) == -natural.Compare(b, a) && natural.Compare(a, a) == 0
	}
	if err := quick.Check(turned, nil); err != nil {
		t.Error(err)
	}
}
