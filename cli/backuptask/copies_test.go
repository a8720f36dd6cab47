package backuptask

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
)

func TestAnArchiveThatIsNotItsVolumeFailsTheRunAndDeletesNothing(t *testing.T) {
	f := newFixture(t)
	f.keepDays = 2
	f.write(f.dataDir+"/uploads/rows", "rows")
	ids := []string{f.save(0, nil), f.save(day, nil), f.save(2*day, nil)}
	f.archives, f.mismatched = []string{f.dataDir + "/uploads"}, []string{f.dataDir + "/uploads"}
	f.wantListed(append(ids, f.save(3*day, errMismatch))...)
	if got := f.do(backupspec.List, "", nil).Backups; got[2].Mismatched != nil || !slices.Equal(got[3].Mismatched, []string{"uploads"}) {
		t.Errorf("got %+v, want that only the last backup marks uploads", got)
	}
}

func TestAListFindsTheCopiesInABackupWithoutTags(t *testing.T) {
	f := newFixture(t)
	volume := func(name string, age time.Duration, files ...string) {
		for _, file := range files {
			f.write(f.dataDir+"/"+name+"/"+file, "rows")
			f.must(os.Chtimes(f.dataDir+"/"+name+"/"+file, noon, noon.Add(-age)))
		}
	}
	volume("db", day, "rows")
	volume("uploads", day, "rows")
	volume("other-db", 2*day, "rows")
	volume("photos", day, "photo")
	volume("implied", 0, "only/file") // a directory that the archive lacks has the time of its volume
	volume("implied2", 0, "only/file")
	for dir, age := range map[string]time.Duration{"/implied": day, "/implied2": 2 * day} {
		f.must(os.Chtimes(f.dataDir+dir+"/only", noon, noon.Add(-age)))
		f.must(os.Chtimes(f.dataDir+dir, noon, noon.Add(-age)))
	}
	f.must(os.CopyFS(f.store+"/db", os.DirFS("testdata/empty")))
	f.name = "/db"
	undo := f.wrap(`for arg; do shift; case $arg in --tag=*) arg=--tag=number=1;; esac; set -- "$@" "$arg"; done`) // as version 0.3.0
	id := f.save(0, nil)
	undo()
	f.save(time.Hour, nil)
	if got := f.do(backupspec.List, "", nil).Backups; !got[0].MayHaveCopies || got[0].Keep != "" || got[1].MayHaveCopies {
		t.Errorf("got %+v, want a doubt only about the first backup", got)
	}
	want := []string{"implied", "implied2", "uploads"}
	if got := f.do(backupspec.List, id, nil).Backups[0]; got.MayHaveCopies || !slices.Equal(got.Mismatched, want) {
		t.Errorf("got %+v, want the copies %v", got, want)
	}
}

func TestTwoRunsOfACommandDifferOnlyInWhatHasChangedMeanwhile(t *testing.T) {
	old, older, later := noon.Add(-day), noon.Add(-2*day), noon.Add(time.Minute)
	for name, c := range map[string]struct {
		a, b top
		want bool
	}{
		"a busy database":   {top{"version": old, "base": old, "label": noon}, top{"version": old, "base": later, "label": later}, true},
		"a new dump":        {top{"dump.rdb": noon.Truncate(time.Second)}, top{"dump.rdb": later}, true},
		"a temporary file":  {top{"dump.rdb": old, "temp": noon}, top{"dump.rdb": old}, true},
		"two databases":     {top{"version": old, "base": noon}, top{"version": older, "base": noon}, false},
		"one name in both":  {top{"lock": noon, "a": old, "b": old}, top{"lock": noon, "c": old}, false},
		"two empty volumes": {top{}, top{}, false},
	} {
		if got := haveOneSource(c.a, c.b, noon); got != c.want || haveOneSource(c.b, c.a, noon) != got {
			t.Errorf("%s: got %v, want %v in both orders", name, got, c.want)
		}
	}
}
