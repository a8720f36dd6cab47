package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/argv"
	"github.com/skep-project/skep/cli/iostreams"
)

func TestFormerFlagsHaveTheEffectOfTheirPresentNames(t *testing.T) {
	t.Parallel()
	app := newApp((&iostreams.Streams{}).WithDefaults())
	for old, now := range map[string]string{
		"audit ls --did Enroll --did=Renew":      "audit ls --action Enroll --action Renew",
		"swarm init --mass-loss-guard off":       "swarm init --mass-failure-guard off",
		"swarm update --mass-loss-guard=on":      "swarm update --mass-failure-guard on",
		"swarm init --standing-tokens off":       "swarm init --default-join-tokens off",
		"swarm update --standing-tokens on":      "swarm update --default-join-tokens on",
		"swarm init --no-standing-tokens --fips": "swarm init --default-join-tokens off --fips",
		"swarm init --no-standing-tokens=true":   "swarm init --default-join-tokens off",
		"swarm init --no-standing-tokens=false":  "swarm init",
	} {
		got, err := argv.Order(app, argsBelongToContainer, strings.Fields(old))
		if err != nil {
			t.Errorf("ctl %s: %v", old, err)
			continue
		}
		want, err := argv.Order(app, argsBelongToContainer, strings.Fields(now))
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("ctl %s becomes %q, want %q (%v)", old, got, want, err)
		}
	}
	if _, err := argv.Order(app, argsBelongToContainer, strings.Fields("swarm init --no-standing-tokens=maybe")); iostreams.Code(err) != iostreams.ExitUsage {
		t.Errorf("--no-standing-tokens=maybe: got %v, want a usage error", err)
	}
}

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
