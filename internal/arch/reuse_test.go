package arch

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// programImports are the imports with which a package or its tests run other programs. Go does not know what
// these do, so it would reuse the results of the tests when the programs have changed.
var programImports = []string{"os/exec", "github.com/skep-project/skep/internal/subprocess"}

// machineImports are the imports with which a test uses containers and features of the kernel.
var machineImports = []string{
	"golang.org/x/sys/unix",
	"github.com/skep-project/skep/agent/containerd/containerdtest", "github.com/skep-project/skep/agent/guard/guardtest",
}

func TestGoReusesNoResultOfTestsThatUseTheMachine(t *testing.T) {
	makefile, err := os.ReadFile(root + "/Makefile")
	if err != nil {
		t.Fatal(err)
	}
	list := func(name string) []string {
		found := regexp.MustCompile(`(?m)^` + name + ` := (.+)$`).FindSubmatch(makefile)
		if found == nil {
			t.Fatalf("the Makefile has no list %s", name)
		}
		return strings.Fields(string(found[1]))
	}
	runEachTime, reused := append(list("RUN_EACH_TIME"), "integration"), list("REUSED") // the suites have their own targets
	for _, s := range sources(t) {
		if slices.ContainsFunc(runEachTime, func(dir string) bool { return within(s.dir, dir) }) && !slices.Contains(reused, s.dir) {
			continue
		}
		for _, i := range s.imports() {
			if slices.Contains(programImports, i) || s.test && slices.Contains(machineImports, i) {
				t.Errorf("%s imports %s: add the package to RUN_EACH_TIME in the Makefile, and not to REUSED", s.path, i)
			}
		}
	}
}
