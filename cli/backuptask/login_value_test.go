package backuptask

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/backupspec"
)

func TestTheLoginsOfVolumesAndOfTheSwarmHaveOneSyntax(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.StringOfN(rapid.RuneFrom([]rune("a \t#\"'")), 0, 10, -1).Draw(t, "text")
		if volume, swarm := parseValue(text), backupspec.LoginValue(text); volume != swarm {
			t.Fatalf("%q is %q for a volume and %q for the swarm", text, volume, swarm)
		}
	})
}
