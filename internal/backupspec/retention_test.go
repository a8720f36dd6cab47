package backupspec

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestAWrongBackupNeverDisplacesARightOne(t *testing.T) {
	// Each word is a day, and each letter a backup: r is right, w has the wrong files for db, and a has accepted ones. The ids count from 0.
	for history, want := range map[string]string{
		"r w w w w w r": "[2 1]",
		"r r w w w w w": "[2]",
		"r a a a a a r": "[2 1 0]",
		"rw r r r":      "[]",
		"r w r r r r":   "[1 0]",
		"rr r r r":      "[0]",
	} {
		for _, volumes := range [][]string{{"db"}, {"db", "uploads"}} {
			var backups []Backup
			for day, word := range strings.Fields(history) {
				for hour, kind := range word {
					b := Backup{ID: fmt.Sprint(len(backups)), Time: time.Date(2026, 1, 1+day, hour, 0, 0, 0, time.UTC), Volumes: volumes}
					if kind != 'r' {
						b.Mismatched = []string{"db"}
					}
					if kind == 'a' {
						b.Accepted = b.Mismatched
					}
					backups = append(backups, b)
				}
			}
			if got := fmt.Sprint(Expired(backups, 3)); got != want {
				t.Errorf("%q of %v: %s expire, want %s", history, volumes, got, want)
			}
		}
	}
}
