package explain_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestATimeZoneThatTheLeaderLacksIsACause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.Create(swarmtest.Backup(swarmtest.Nightly()))
		w.StoreTimezone("backup", "Europe/Bonn")
		const want = "backup: its schedule starts no runs\n  its schedule cannot be read: time zone \"Europe/Bonn\": unknown; want a name such as Europe/Berlin\n" +
			"  next: ctl service update --schedule-timezone ZONE backup"
		if got := w.FormatAnswer("backup"); !strings.HasPrefix(got, want) {
			t.Errorf("answer:\n%s\n\nwant:\n%s", got, want)
		}
	})
}

func TestAKilledProcessOfACompletedJobIsACause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		w.Create(swarmtest.Backup(nil))
		w.Settle(swarmtest.Ends(taskstate.Complete, "task: the kernel killed 1 process: out of memory"))
		const want = ": it has completed, but the kernel killed 1 process: out of memory\n  next: ctl service update --limit-memory SIZE backup"
		if got := w.FormatAnswer("backup"); !strings.Contains(got, want) {
			t.Errorf("answer:\n%s\n\nwant %q", got, want)
		}
	})
}
