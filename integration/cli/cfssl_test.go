package cli

import (
	"os"
	"regexp"
	"testing"
)

// cfsslModule is the module that pins the version of cfssl's programs.
const cfsslModule = "../../tools/cfssl"

// TestCfsslVersionsMatch checks that the programs have the same
// version as the cfssl packages that other tests import.
func TestCfsslVersionsMatch(t *testing.T) {
	t.Parallel()
	pinned := func(mod string) string {
		text, err := os.ReadFile(mod)
		if err != nil {
			t.Fatal(err)
		}
		found := regexp.MustCompile(`github\.com/cloudflare/cfssl (v\S+)`).FindSubmatch(text)
		if found == nil {
			t.Fatalf("%s does not pin cfssl", mod)
		}
		return string(found[1])
	}
	if own, theirs := pinned(cfsslModule+"/go.mod"), pinned("../../go.mod"); own != theirs {
		t.Errorf("tools/cfssl pins cfssl %s, but go.mod pins %s", own, theirs)
	}
}
