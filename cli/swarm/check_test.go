package swarm

import (
	"slices"
	"testing"
)

func TestASkippedAdvisoryCheckDoesNotRun(t *testing.T) {
	t.Parallel()
	if got := unskipped([]string{"node-loss", "registry-loss", "volume-backups:db"}); !slices.Equal(got, []string{"volume-backups"}) {
		t.Errorf("got a request for %v, want only volume-backups", got)
	}
	if r, err := newCheckReport(nil, []string{"node-loss"}); err != nil || !slices.Equal(r.Skipped, []string{"node-loss"}) {
		t.Errorf("got %+v, %v; want node-loss as skipped", r, err)
	}
}

func TestAnAdvisoryFindingSetsNoExitCode(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{"volume-backups": false, "node-loss": false, "registry-loss": false, "overdue-volume-backups": true} {
		if got := (finding{Name: name}).fails(); got != want {
			t.Errorf("%s sets the exit code: got %v, want %v", name, got, want)
		}
	}
}
