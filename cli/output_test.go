package cli_test

import (
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

// A fullDevice accepts no data.
type fullDevice struct{}

func (fullDevice) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestOutputToAFullDeviceFails(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.OneWeb(nil)
		for _, line := range []string{
			"info", "node ls", "node ls -q", "node ls --format json", "service inspect web", "service inspect --pretty web", "service inspect --format {{.ID}} web",
		} {
			check(t, s.RunIn(s.Context(), iostreams.Streams{Out: fullDevice{}}, strings.Fields(line)...), iostreams.ExitError, "", syscall.ENOSPC.Error())
		}
	})
}
