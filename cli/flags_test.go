package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
)

func TestEachFilterCompletesItsKeys(t *testing.T) {
	t.Parallel()
	s := (&iostreams.Streams{}).WithDefaults()
	forEachCommand(newApp(s).Commands, nil, func(path string, c *cli.Command) {
		if !slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return f.Names()[0] == "filter" }) {
			return
		}
		if r, _ := completer(s).Complete(t.Context(), append(strings.Fields(path), "--filter", "")); len(r.Words) < 2 {
			t.Errorf("ctl %s --filter: completion offers %v, want the keys", path, r.Words)
		}
	})
}

// TestUsageDoesNotSayThatAFlagIsRepeatable checks that usages leave this to help and the
// manual, which both show it for every such flag.
func TestUsageDoesNotSayThatAFlagIsRepeatable(t *testing.T) {
	t.Parallel()
	forEachCommand(newApp((&iostreams.Streams{}).WithDefaults()).Commands, nil, func(path string, c *cli.Command) {
		for _, f := range c.Flags {
			if d, ok := f.(cli.DocGenerationFlag); ok && strings.Contains(d.GetUsage(), "may be given") {
				t.Errorf("ctl %s --%s: %s", path, f.Names()[0], d.GetUsage())
			}
		}
	})
}
