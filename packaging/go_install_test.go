package packaging

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

// "go install" ignores the godebug lines of go.mod.
func TestACtlFromGoInstallStartsOutsideFIPSMode(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	write(t, dir+"/go.mod", regexp.MustCompile(`(?m)^godebug .*$`).ReplaceAllString(read(t, "../go.mod"), ""))
	write(t, dir+"/go.sum", read(t, "../go.sum"))
	settings := run(t, "..", "env", "GOFIPS140=certified", "go", "list", "-modfile", dir+"/go.mod", "-buildvcs=false", "-f", "{{.DefaultGODEBUG}}", "./cmd/ctl")
	if !slices.Contains(strings.Split(settings, ","), "fips140=off") {
		t.Errorf("got the settings %q, want fips140=off", settings)
	}
}
