package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/man"
)

const referencePage = "../docs/reference/cli.md"

// TestTheCommandReferenceIsCurrent compares the page with the commands. SKEP_WRITE_DOCS=1
// writes it; "make command-reference" sets that.
func TestTheCommandReferenceIsCurrent(t *testing.T) {
	want := man.Markdown(newApp(&iostreams.Streams{}))
	if os.Getenv("SKEP_WRITE_DOCS") != "" {
		if err := os.WriteFile(referencePage, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePage)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s does not match the commands; run: make command-reference", referencePage)
	}
}

// TestTheCompatibilityPageListsWhatIsNotSupported checks that each flag and command of
// Docker Swarm that ctl refuses is on the page, and that the page lists no others.
func TestTheCompatibilityPageListsWhatIsNotSupported(t *testing.T) {
	data, err := os.ReadFile("../docs/reference/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(data), "## Not supported yet")
	section, _, _ = strings.Cut(section, "\n## ")
	hidden := map[string]bool{}
	var walk func(commands []*cli.Command, flags bool)
	walk = func(commands []*cli.Command, flags bool) {
		for _, c := range commands {
			swarm := flags || c.Name == "service" || c.Name == "swarm"
			for _, f := range c.Flags {
				if v, ok := f.(cli.VisibleFlag); swarm && ok && !v.IsVisible() {
					for _, name := range f.Names() {
						if len(name) > 1 {
							hidden["--"+name] = true
						}
					}
				}
			}
			walk(c.Subcommands, swarm)
		}
	}
	walk(newApp(&iostreams.Streams{}).Commands, false)
	for name := range hidden {
		if !strings.Contains(section, "`"+name+"`") {
			t.Errorf("the page does not list %s", name)
		}
	}
	for _, m := range regexp.MustCompile("`(--[a-z-]+)`").FindAllStringSubmatch(section, -1) {
		if !hidden[m[1]] {
			t.Errorf("the page lists %s, which ctl supports or does not know", m[1])
		}
	}
}
