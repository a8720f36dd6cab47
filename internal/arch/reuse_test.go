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
	list := regexp.MustCompile(`(?m)^RUN_EACH_TIME := (.+)$`).FindSubmatch(makefile)
	if list == nil {
		t.Fatal("the Makefile has no list RUN_EACH_TIME")
	}
	runEachTime := append(strings.Fields(string(list[1])), "integration") // its suites have their own targets
	for _, s := range sources(t) {
		if slices.ContainsFunc(runEachTime, func(dir string) bool { return within(s.dir, dir) }) {
			continue
		}
		for _, i := range s.imports() {
			if slices.Contains(programImports, i) || s.test && slices.Contains(machineImports, i) {
				t.Errorf("%s imports %s: add the package to RUN_EACH_TIME in the Makefile", s.path, i)
			}
		}
	}
}
