package cli

import (
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/testenv"
)

// TestShells checks completion in each shell.
func TestShells(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "bash", "zsh", "fish")
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata/shells",
		RequireExplicitExec: true,
		Setup: func(env *testscript.Env) error {
			socket, stop, err := clitest.ThreeManagers().AddPing().Listen()
			if err != nil {
				return err
			}
			env.Defer(stop)
			env.Setenv("CTL_HOST", "unix://"+socket)
			env.Setenv("TERM", "dumb")
			return nil
		},
	})
}
