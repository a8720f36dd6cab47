package cli

import (
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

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
			env.Setenv("CTL_HOST", "unix://"+simulatedSwarm(t))
			env.Setenv("TERM", "dumb")
			return nil
		},
	})
}
