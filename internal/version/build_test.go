package version

import (
	"runtime/debug"
	"testing"
)

func TestVersionIsThatOfTheBuild(t *testing.T) {
	for module, want := range map[string]string{
		"v0.1.0": "v0.1.0", "v0.1.0+dirty": "v0.1.0+dirty", "v0.0.0-20261223034703-f9170e3bf2f6": "v0.0.0-20261223034703-f9170e3bf2f6", "(devel)": "dev", "": "dev",
	} {
		if got := ofBuild(&debug.BuildInfo{Main: debug.Module{Version: module}}); got != want {
			t.Errorf("module version %q: got %q, want %q", module, got, want)
		}
	}
}
