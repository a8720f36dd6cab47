package containerd

import (
	"fmt"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
)

func TestThrottlingIsForgottenAfterFiveMinutes(t *testing.T) {
	t.Parallel()
	var s shortages
	task, start := id.New(), time.Now()
	want := map[time.Duration]exec.Shortage{
		0:                {},
		time.Minute:      {Observed: time.Minute, Limited: time.Minute},
		6 * time.Minute:  {Observed: 5 * time.Minute, Limited: time.Minute},
		10 * time.Minute: {Observed: 5 * time.Minute},
	}
	for age := time.Duration(0); age <= 10*time.Minute; age += time.Second { // as often as "ctl stats" asks
		got := s.add(task, shortageReading{at: start.Add(age), limited: time.Hour + min(age, 2*time.Minute)})
		if want, checked := want[age]; checked && got != want {
			t.Errorf("after %v: %+v, want %+v", age, got, want)
		}
	}
	if got, most := len(s.byTask[task].readings), int(shortageWindow/shortageInterval)+1; got > most {
		t.Errorf("%d readings are kept, want at most %d", got, most)
	}
}

func TestAKillHasATimeUnlessItWasBeforeTheStartOfTheDaemon(t *testing.T) {
	t.Parallel()
	var s shortages
	old, young, start := id.New(), id.New(), time.Now()
	minute := func(n time.Duration) time.Time { return start.Add(n * time.Minute) }
	check := func(what string, task id.ID, at time.Time, kills uint64, want time.Time) {
		t.Helper()
		if got := s.add(task, shortageReading{at: at, oomKills: kills}).LastOOMKill; !got.Equal(want) {
			t.Errorf("%s: the last kill was at %v, want %v", what, got, want)
		}
	}
	check("kills before the start of the daemon", old, start, 2, time.Time{})
	s.readAll(t.TempDir(), "/skep", start)
	check("no further kill", old, minute(1), 2, time.Time{})
	check("a further kill", old, minute(2), 3, minute(2))
	check("long after that kill", old, minute(90), 3, minute(2))
	check("a kill before the first reading of a new container", young, minute(3), 1, minute(3))
}

func TestAllContainersAreReadWithBothVersionsOfCgroupsAndForgottenWhenTheyAreGone(t *testing.T) {
	t.Parallel()
	plain, ofTeam, now := id.New(), id.New(), time.Now()
	for version, files := range map[string]map[string]string{
		"v1": {"pids/%s/cgroup.procs": "1\n", "cpu/%s/cpu.stat": "nr_periods 90\nnr_throttled 30\n", "memory/%s/memory.oom_control": "oom_kill_disable 0\noom_kill 2\n"},
		"v2": {"%s/cpu.stat": "nr_periods 90\nnr_throttled 30\n", "%s/memory.events": "oom 5\noom_kill 2\n"},
	} {
		tree := map[string]string{}
		if version == "v2" {
			tree["cgroup.controllers"] = "cpu memory pids\n"
		}
		for name, text := range files {
			tree[fmt.Sprintf(name, "skep/"+plain.String())], tree[fmt.Sprintf(name, "skep/teams/"+ofTeam.String())] = text, text
		}
		var s shortages
		s.readAll(writeFiles(t, tree), "/skep", now)
		want := shortageReading{at: now, oomKills: 2, limited: 3 * time.Second}
		for _, task := range []id.ID{plain, ofTeam} {
			if h := s.byTask[task]; h == nil || h.readings[0] != want {
				t.Errorf("%s: history %+v, want the reading %+v", version, h, want)
			}
		}
		if s.readAll(t.TempDir(), "/skep", now.Add(shortageWindow+time.Second)); len(s.byTask) > 0 {
			t.Errorf("%s: %d removed containers are still known", version, len(s.byTask))
		}
	}
}
