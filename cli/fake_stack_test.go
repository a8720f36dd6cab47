package cli_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
)

// A stackTest is a directory with a stack file, and a fake swarm. New tests use inShop.
type stackTest struct {
	*testing.T
	dir   string
	swarm *clitest.Swarm
}

func newStackTest(t *testing.T) stackTest {
	t.Helper()
	s := stackTest{t, t.TempDir(), clitest.ThreeManagers().AddNetworks()}
	s.write("key", "hunter2")
	s.write("shop.yml", shopFile)
	return s
}

func (s stackTest) write(name, text string) {
	s.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
		s.Fatal(err)
	}
}

// run runs "ctl stack COMMAND -c shop.yml" with more arguments. The error output has no directory.
func (s stackTest) run(command string, args ...string) clitest.Result {
	s.Helper()
	s.swarm.Calls = nil
	r := clitest.RunIn(s, s.Context(), s.swarm, iostreams.Streams{Environ: func() []string { return []string{"TAG=2"} }},
		slices.Concat([]string{"stack", command, "-c", filepath.Join(s.dir, "shop.yml")}, args)...)
	r.Err = strings.ReplaceAll(r.Err, s.dir+"/", "")
	return r
}

// wantNoChange checks that the last command has changed nothing.
func (s stackTest) wantNoChange() {
	s.Helper()
	for _, call := range s.swarm.Calls {
		if strings.HasPrefix(call, "Create") || strings.HasPrefix(call, "Remove") || call == "UpdateService" || call == "UpdateConfig" {
			s.Errorf("the command called %s", call)
		}
	}
}
