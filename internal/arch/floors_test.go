package arch

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// floorFault returns why the package from must not import the package to, or "" if it may.
func floorFault(from, to string) string {
	own, _, _ := strings.Cut(from, "/")
	other, _, _ := strings.Cut(to, "/")
	allowed, known := floors[own]
	if !known {
		return fmt.Sprintf("%s is on no floor: add it to layers.go", own)
	}
	if own == other || slices.Contains(strings.Fields(allowed), other) {
		return ""
	}
	for _, e := range floorExceptions {
		if within(from, e.from) && slices.ContainsFunc(strings.Fields(e.to), func(dir string) bool { return within(to, dir) }) {
			return ""
		}
	}
	return fmt.Sprintf("%s imports %s: move what they share to a package below internal", from, to)
}

func TestPackagesImportOnlyTheFloorsBelowThem(t *testing.T) {
	for _, s := range sources(t) {
		for _, imported := range s.imports() {
			if to, is := modulePackage(imported); is && !s.test {
				if why := floorFault(s.dir, to); why != "" {
					t.Errorf("%s: %s", s.path, why)
				}
			}
		}
	}
}

func TestTheFloorsKeepClientManagerAndAgentApart(t *testing.T) {
	for from, to := range map[string]string{
		"manager/control": "agent/exec", "agent/session": "manager/audit", "cli/stack": "manager/control", "cli/swarm": "node", "internal/id": "ca",
		"examples/client": "internal/id",
	} {
		if floorFault(from, to) == "" {
			t.Errorf("%s may import %s", from, to)
		}
	}
}
