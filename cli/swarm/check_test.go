package swarm

import "testing"

func TestAnAdvisoryFindingSetsNoExitCode(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{"volume-backups": false, "node-loss": false, "overdue-volume-backups": true} {
		if got := (finding{Name: name}).fails(); got != want {
			t.Errorf("%s sets the exit code: got %v, want %v", name, got, want)
		}
	}
}
