package backupspec

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// swarmOf has the history in which each data of the tests is saved. Production restores o to p. d is the data of a drill, and n that of
// the swarm that has replaced production.
var swarmOf = map[rune]string{'o': "first", 'p': "first", 'd': "drill", 'n': "recovered"}

// history returns backups of db. Each word is a day, and each letter a backup of that data. "-" has no ids. The ids of the backups count from 0.
func history(days string) (backups []Backup) {
	for day, word := range strings.Fields(days) {
		for hour, data := range word {
			b := Backup{ID: fmt.Sprint(len(backups)), Time: time.Date(2026, 1, 1+day, hour, 0, 0, 0, time.UTC), Volumes: []string{"db"}}
			if data != '-' {
				b.Data, b.History = Data{"db": string(data)}, swarmOf[data]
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
		history, pinned, origin string
		hasNoJob                bool
		want                    string
	}{
		"one data":                          {history: "p p p", pinned: "p", want: "[2]"},
		"a drill has saved last":            {history: "p pd", pinned: "p", want: "[2 1]"},
		"a drill has ended":                 {history: "p pdp", pinned: "p", want: "[3]"},
		"the job was removed":               {history: "p pdp", pinned: "p", hasNoJob: true, want: "[3]"},
		"an old state of the swarm":         {history: "o o p p d", pinned: "o", want: "[4 3 1]"},
		"restored from the last backup":     {history: "o o", pinned: "p", origin: "1", want: "[1]"},
		"the later backups were rejected":   {history: "o o o", pinned: "p", origin: "0", want: "[2 0]"},
		"the lost host has returned":        {history: "p pnp", pinned: "n", origin: "1", want: "[3 2]"},
		"no ids":                            {history: "- - -", pinned: "p", want: "[2]"},
		"a drill right after the upgrade":   {history: "- -d", pinned: "p", want: "[2 1]"},
		"a drill with an older version":     {history: "p p-", pinned: "p", want: "[2 1]"},
		"an empty volume has got the pin":   {history: "o o", pinned: "p", want: "[1]"},
		"staging, after a restore":          {history: "- o op", pinned: "s", origin: "1", hasNoJob: true, want: "[3]"},
		"a new swarm":                       {history: "- p p", want: "[2]"},
		"a new swarm and a forgotten drill": {history: "p pd d d d d", want: "[6 1]"},
		"an empty repository":               {pinned: "p", want: "[]"},
	} {
		inUse := InUse{Origins: map[string]string{"db": tt.origin}, IsSaved: !tt.hasNoJob}
		if tt.pinned != "" {
			inUse.Data = Data{"db": tt.pinned}
		}
		if got := fmt.Sprint(idsOf(Candidates(history(tt.history), inUse))); got != tt.want {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}

func TestABackupOfSeveralVolumesMustHoldEachOfThem(t *testing.T) {
	backups := []Backup{{ID: "0", Data: Data{"db": "o", "files": "f"}}, {ID: "1", Data: Data{"db": "o", "files": "f"}}}
	inUse := InUse{Data: Data{"db": "p", "files": "f"}, Origins: map[string]string{"db": "0"}, IsSaved: true}
	if got := fmt.Sprint(idsOf(Candidates(backups, inUse))); got != "[1 0]" {
		t.Errorf("got %s, want the last backup and the origin of db", got)
	}
}

func TestARunDeletesOnlyTheBackupsOfItsOwnSwarm(t *testing.T) {
	for name, tt := range map[string]struct{ history, want string }{
		"one data":                               {"pp p p p p", "[1 0]"},
		"a drill outlasts the retention":         {"pp p d d d d d", "[3]"},
		"a drill has saved last on a day":        {"pd p p p", "[]"},
		"the days of a drill do not count":       {"p p d d d p", "[]"},
		"replaced data expires as usual":         {"o o p p p p", "[1 0]"},
		"each data keeps its last of a day":      {"oopp p p p", "[2 0]"},
		"the lost hosts have returned":           {"p nn n n n p", "[]"},
		"backups without ids expire as usual":    {"- - - p p", "[0]"},
		"a drill leaves the backups without ids": {"- - - p d d d d", "[]"},
		"an older version displaces nothing":     {"p- p p p", "[]"},
	} {
		if got := fmt.Sprint(Expired(history(tt.history), 3)); got != tt.want {
			t.Errorf("%s: %s expire, want %s", name, got, tt.want)
		}
	}
}

func TestASwarmThatKeepsItsDataAfterALostQuorumIsTheSameSwarm(t *testing.T) {
	backups := history("o p p p n n")
	for i := range backups[3:] {
		backups[3+i].History = "forced"
	}
	if got := fmt.Sprint(Expired(backups, 3)); got != "[1 0]" {
		t.Errorf("%s expire, want the two oldest", got)
	}
}

func TestARunContinuesTheRetentionOfItsOwnSwarm(t *testing.T) {
	for days, want := range map[string]string{"p": "", "p d p": "0", "- o d p": "1", "- p p n": "2", "- - p": "1"} {
		backups := history(days)
		if got := Previous(backups[:len(backups)-1], backups[len(backups)-1]); got.ID != want {
			t.Errorf("%s: got the backup %q, want %q", days, got.ID, want)
		}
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
		now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		for i := range rapid.IntRange(1, 60).Draw(t, "runs") {
			now = now.Add(time.Duration(rapid.IntRange(1, 30).Draw(t, "hours")) * time.Hour)
			b := Backup{ID: fmt.Sprint(i), Time: now, Volumes: []string{"db"}, Data: Data{"db": "p"}, History: "first"}
			if rapid.Bool().Draw(t, "drill") {
				b.Data, b.History, b.Time = Data{"db": "d"}, "drill", now.AddDate(0, 0, rapid.IntRange(-400, 400).Draw(t, "error of the clock"))
				shared = run(shared, b, drillKeep)
			} else {
				alone, shared = run(alone, b, keep), run(shared, b, keep)
			}
			ofProduction := slices.DeleteFunc(slices.Clone(shared), func(b Backup) bool { return b.History == "drill" })
			if got, want := idsOf(ofProduction), idsOf(alone); !slices.Equal(got, want) {
				t.Fatalf("production has the backups %v, want %v", got, want)
			}
		}
	})
}

func TestOnlyTheNameOfADownloadIsOne(t *testing.T) {
	for name, want := range map[string]bool{
		"db_restore-5e1f0a9c77aa": true, "db_restore-drab1xu51386": true, "db": false, "db_restore-1": false, "db_restore-5e1f0a9c77aa-old": false,
	} {
		if IsDownload(name) != want {
			t.Errorf("%s: want %t", name, want)
		}
	}
}
