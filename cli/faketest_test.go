package cli_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/completion"
	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
)

// complete calls ctl as the shell scripts do. The last word of line is the one being
// typed.
func complete(t testing.TB, s *clitest.Swarm, line string) []string {
	t.Helper()
	return strings.Split(strings.TrimSuffix(ask(t, s, strings.Split(line, " ")), "\n"), "\n")
}

func ask(t testing.TB, s *clitest.Swarm, words []string) string {
	t.Helper()
	host := "unix:///nonexistent/ctl.sock"
	if s != nil {
		socket, stop, err := s.Listen()
		if err != nil {
			t.Fatal(err)
		}
		defer stop()
		host = "unix://" + socket
	}
	streams := iostreams.Streams{LookupEnv: func(name string) (string, bool) { return host, name == "CTL_HOST" }}
	r := clitest.RunIn(t, t.Context(), nil, streams, append([]string{completion.HiddenCommand, "--"}, words...)...)
	if r.Code != 0 || r.Err != "" {
		t.Fatalf("completing %q: exit %d, stderr %q; want 0 and no stderr", words, r.Code, r.Err)
	}
	return r.Out
}
