package backupspec

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"pgregory.net/rapid"
)

// history returns backups of db. Each word is a day, and each letter a backup of that data. "-" has no tag, and a capital letter
// has the wrong files. The ids count from 0.
func history(days, keep string) (backups []Backup) {
	for day, word := range strings.Fields(days) {
		for hour, data := range word {
			b := Backup{ID: fmt.Sprint(len(backups)), Time: time.Date(2026, 1, 1+day, hour, 0, 0, 0, time.UTC), Volumes: []string{"db"}}
			if data != '-' {
				b.Data, b.Keep = Data{"db": string(unicode.ToLower(data))}, keep
			}
			if unicode.IsUpper(data) {
				b.Mismatched = b.Volumes
			}
			backups = append(backups, b)
		}
	}
	return backups
}

func idsOf(backups []Backup) (ids []string) {
	for _, b := range backups {
		ids = append(ids, b.ID)
	}
	return ids
}

func TestTheLatestBackupIsOnlyChosenIfItHasOneMeaning(t *testing.T) {
	for name, tt := range map[string]struct {
		history string
		inUse   Pinned
		want    string
	}{
		"one data":                           {"p p p", Pinned{Data: "p"}, "[2]"},
		"a drill has saved last":             {"p pd", Pinned{Data: "p"}, "[2 1]"},
		"a drill has ended":                  {"p pdp", Pinned{Data: "p"}, "[3]"},
		"an old state of the swarm":          {"o o p p p p", Pinned{Data: "o"}, "[5 1]"},
		"restored from the last backup":      {"o o", Pinned{"p", "1"}, "[1]"},
		"the later backups were rejected":    {"o o o", Pinned{"p", "0"}, "[2 0]"},
		"the lost host has returned":         {"o opo", Pinned{"p", "1"}, "[3 2]"},
		"no tags":                            {"- - -", Pinned{"p", "0"}, "[2]"},
		"a drill after the upgrade":          {"- -d", Pinned{Data: "p"}, "[2 1]"},
		"an empty volume has got the pin":    {"o o", Pinned{Data: "p"}, "[1]"},
		"a new swarm":                        {"- p p", Pinned{}, "[2]"},
		"a new swarm after a drill":          {"p pdd", Pinned{}, "[3 1]"},
		"a new swarm, days after a restore":  {"o p p p", Pinned{}, "[3]"},
		"a new swarm, two days after that":   {"o p p", Pinned{}, "[2 0]"},
		"an empty repository has no backups": {"", Pinned{Data: "p"}, "[]"},
	} {
		inUse := map[string]Pinned{"db": tt.inUse}
		if tt.inUse.Data == "" {
			inUse = nil
		}
		if got := fmt.Sprint(idsOf(Candidates(history(tt.history, "30d"), inUse))); got != tt.want {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}

func TestABackupOfSeveralVolumesMustHoldEachOfThem(t *testing.T) {
	backups := []Backup{{ID: "0", Data: Data{"db": "o", "files": "f"}}, {ID: "1", Data: Data{"db": "o", "files": "f"}}}
	inUse := map[string]Pinned{"db": {"p", "0"}, "files": {Data: "f"}}
	if got := fmt.Sprint(idsOf(Candidates(backups, inUse))); got != "[1 0]" {
		t.Errorf("got %s, want the last backup and the origin of db", got)
	}
}

func TestARunDeletesTheBackupsOfOtherDataOnlyAfterAWholeRetention(t *testing.T) {
	for name, tt := range map[string]struct{ history, recorded, want string }{
		"one data":                              {"pp p p p p", "3d", "[1 0]"},
		"a drill saves on further days":         {"pp p p p d d d", "3d", "[]"},
		"a drill has saved last on a day":       {"pd p p p", "3d", "[]"},
		"the days of a drill do not count":      {"p p d d d p", "3d", "[]"},
		"production saves during a long drill":  {"p pd d d d d pd", "3d", "[3 2]"},
		"the replaced data keeps its last":      {"o oo p p p p", "3d", "[1 0]"},
		"the replaced data had a longer --keep": {"o oo p p p p", "4d", "[]"},
		"the replaced data had --keep all":      {"o oo p p p p", "all", "[]"},
		"the last right backup stays too":       {"o o O O p p p p", "3d", "[2 0]"},
		"the lost host has returned":            {"o o p p p po p", "3d", "[2]"},
		"backups without a tag expire as usual": {"- - - p p", "3d", "[0]"},
	} {
		if got := fmt.Sprint(Expired(history(tt.history, tt.recorded), 3)); got != tt.want {
			t.Errorf("%s: %s expire, want %s", name, got, tt.want)
		}
	}
}

func TestTheBackupsOfAVolumeExpireAfterItsRestoreAlthoughAnotherVolumeStays(t *testing.T) {
	backups := history("o o o p p p p", "3d")
	for i := range backups {
		backups[i].Volumes, backups[i].Data["files"] = []string{"db", "files"}, "f"
	}
	if got := fmt.Sprint(Expired(backups[:6], 3), Expired(backups, 3)); got != "[] [1 0]" {
		t.Errorf("%s expire on the third and the fourth day, want none, and then all but the last", got)
	}
}

func TestADrillDoesNotChangeWhichBackupsOfProductionStay(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		keep, drillKeep := rapid.IntRange(2, 5).Draw(t, "keep"), rapid.IntRange(2, 5).Draw(t, "keep of the drill")
		var alone, shared []Backup
		run := func(backups []Backup, b Backup, days int) []Backup {
			backups = append(backups, b)
			expired := Expired(backups, days)
			return slices.DeleteFunc(backups, func(b Backup) bool { return slices.Contains(expired, b.ID) })
		}
		now, drillRuns := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), 0 // since the last run of production
		for i := range rapid.IntRange(1, 60).Draw(t, "runs") {
			now = now.Add(time.Duration(rapid.IntRange(1, 30).Draw(t, "hours")) * time.Hour)
			b := Backup{ID: fmt.Sprint(i), Time: now, Volumes: []string{"db"}, Data: Data{"db": "p"}, Keep: FormatKeep(keep)}
			if drillRuns < keep && rapid.Bool().Draw(t, "drill") {
				b.Data, b.Keep, b.Time = Data{"db": "d"}, FormatKeep(drillKeep), now.AddDate(0, 0, rapid.IntRange(-400, 400).Draw(t, "error of the clock"))
				shared, drillRuns = run(shared, b, drillKeep), drillRuns+1
			} else {
				alone, shared, drillRuns = run(alone, b, keep), run(shared, b, keep), 0
			}
			if got, want := idsOf(backupsOf(shared, Data{"db": "p"})), idsOf(alone); !slices.Equal(got, want) {
				t.Fatalf("production has the backups %v, want %v", got, want)
			}
		}
	})
}

func TestOnlyTheNameOfADownloadIsOne(t *testing.T) {
	for name, want := range map[string]bool{"db_restore-5e1f0a9c77aa": true, "db": false, "db_restore-1": false, "db_restore-5e1f0a9c77aa-old": false} {
		if IsDownload(name) != want {
			t.Errorf("%s: want %t", name, want)
		}
	}
}
