package cli_test

import (
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/cli"
	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
)

// A fullDevice accepts no data.
type fullDevice struct{}

func (fullDevice) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestOutputToAFullDeviceFails(t *testing.T) {
	t.Parallel()
	socket, stop, err := clitest.ThreeManagers().AddPing().Listen()
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	for _, line := range []string{
		"info", "node ls", "node ls -q", "node ls --format json", "service inspect ping", "service inspect --pretty ping", "service inspect --format {{.ID}} ping",
	} {
		var stderr strings.Builder
		args := append([]string{"ctl", "--host", "unix://" + socket}, strings.Fields(line)...)
		code := cli.Main(t.Context(), args, iostreams.Streams{In: strings.NewReader(""), Out: fullDevice{}, Err: &stderr})
		if want := syscall.ENOSPC.Error(); code != iostreams.ExitError || !strings.Contains(stderr.String(), want) {
			t.Errorf("ctl %s: exit %d, stderr %q; want exit %d and %q", line, code, stderr.String(), iostreams.ExitError, want)
		}
	}
}
