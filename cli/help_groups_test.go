package cli

import (
	"slices"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/man"
)

func TestEachFlagOfServiceCreateAndUpdateIsInOneGroup(t *testing.T) {
	t.Parallel()
	service := newApp(&iostreams.Streams{}).Command("service")
	var names []string
	for _, f := range slices.Concat(service.Command("create").Flags, service.Command("update").Flags) {
		if name := f.Names()[0]; f.(cli.VisibleFlag).IsVisible() && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	checkGroups(t, "serviceFlagGroups", serviceFlagGroups, names)
}

// checkGroups checks that the groups contain each of the names once, and no other name.
func checkGroups(t *testing.T, table string, groups []man.Group, names []string) {
	t.Helper()
	count := map[string]int{}
	for _, group := range groups {
		for _, name := range group.Names {
			count[name]++
			if !slices.Contains(names, name) {
				t.Errorf("%s in help_groups.go: %q lists %q, which does not exist or is hidden", table, group.Title, name)
			}
		}
	}
	for _, name := range names {
		if count[name] != 1 {
			t.Errorf("%s in help_groups.go: %q is in %d groups, want 1", table, name, count[name])
		}
	}
}
