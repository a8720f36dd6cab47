package swarm

import (
	"flag"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
)

func TestABackupWarnsOfSpacesAroundItsPassphrase(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]bool{"open sesame\n": false, "open sesame\r\n": false, "open sesame  \n": true, "\topen sesame": true} {
		flags := flag.NewFlagSet("backup", flag.ContinueOnError)
		flags.String("passphrase-file", "-", "")
		var stderr strings.Builder
		s := iostreams.Streams{In: strings.NewReader(line), Err: &stderr}
		if _, err := lockFromFlags(t.Context(), s.WithDefaults(), cli.NewContext(nil, flags, nil), false); err != nil {
			t.Fatal(err)
		}
		if got := stderr.String(); strings.Contains(got, "part of the passphrase") != want || strings.Contains(got, "sesame") {
			t.Errorf("%q: standard error is %q, want a warning: %v, and never the passphrase", line, got, want)
		}
	}
}
