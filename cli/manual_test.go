package cli_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

// managed matches the first word of commands that managers carry out.
const managed = "(?:config|network|node|secret|service|stack|swarm|volume) "

var (
	// manualCommand matches a command in the text of a page, and one on a line of its own. The other commands can need no
	// daemon, so they would do their work.
	manualCommand = regexp.MustCompile("`ctl (" + managed + "[^`]+)`|(?m:^ *(?:[a-z0-9]+\\$ )?ctl (" + managed + "[^`\n]+)$)")
	// needsShell matches commands that a shell changes before ctl sees them, and placeholders.
	needsShell = regexp.MustCompile("[\"'$|<>;\\\\#…]")
	// wrongFlag matches an error about a flag or its value. Text often names a command without its arguments.
	wrongFlag = regexp.MustCompile(`there is no flag|--[a-z-]+ ".+": `)
)

// TestTheManualUsesFlagsThatExist runs the commands of the pages without a daemon, which they reach only with valid flags.
func TestTheManualUsesFlagsThatExist(t *testing.T) {
	t.Parallel()
	tried := 0
	err := filepath.WalkDir("../docs", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".md" || filepath.Base(path) == "cli.md" {
			return err
		}
		text, err := os.ReadFile(path)
		for _, m := range manualCommand.FindAllStringSubmatch(string(text), -1) {
			args := strings.Fields(m[1] + m[2])
			if !strings.Contains(m[0], " --") || needsShell.MatchString(m[1]+m[2]) {
				continue
			}
			tried++
			if r := clitest.RunWithoutDaemon(t, iostreams.Streams{}, args...); r.Code == 2 && wrongFlag.MatchString(r.Err) {
				t.Errorf("%s: ctl %s: %s", path, strings.Join(args, " "), r.Err)
			}
		}
		return err
	})
	if err != nil || tried < 100 {
		t.Errorf("tried %d commands, %v; want at least 100", tried, err)
	}
}
