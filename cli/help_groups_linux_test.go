package cli

import (
	"testing"

	"github.com/skep-project/skep/cli/iostreams"
)

// The commands for hosts are visible only on Linux.
func TestEachCommandIsInOneGroup(t *testing.T) {
	t.Parallel()
	var names []string
	for _, c := range newApp(&iostreams.Streams{}).VisibleCommands() {
		names = append(names, c.Name)
	}
	checkGroups(t, "commandGroups", commandGroups, names)
}
