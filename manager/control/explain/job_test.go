package explain_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/manager/control/swarmtest"
)

func TestATimeZoneThatTheLeaderLacksIsACause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.RaiseToLevelTwo()
		w.Create(swarmtest.Backup(swarmtest.Nightly()))
		w.StoreTimezone("backup", "Europe/Bonn")
		const want = "backup: its schedule starts no runs\n  its schedule cannot be read: time zone \"Europe/Bonn\": unknown; want a name such as Europe/Berlin\n" +
			"  next: ctl service update --schedule-timezone ZONE backup"
		if got := w.FormatAnswer("backup"); !strings.HasPrefix(got, want) {
			t.Errorf("answer:\n%s\n\nwant:\n%s", got, want)
		}
	})
}
