package dockerapi

import "testing"

func TestTheVersionOfAChangedTreeIsASemanticVersion(t *testing.T) {
	t.Parallel()
	if got, want := engineVersion("v0.1.0+dirty"), "28.2.0+skep.v0.1.0.dirty"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
