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
	f.mismatched = []string{f.dataDir + "/uploads"}
	f.wantListed(append(ids, f.save(3*day, errMismatch))...)
	if got := f.do(backupspec.List, "", nil).Backups; got[2].Mismatched != nil || !slices.Equal(got[3].Mismatched, []string{"uploads"}) {
		t.Errorf("got %+v, want that only the last backup marks uploads", got)
	}
}

func TestAnAcceptedDumpSucceedsAndExpiresButStaysMarked(t *testing.T) {
	f := newFixture(t)
	f.keepDays, f.mismatched = 2, []string{f.dataDir + "/db"}
	f.options = backupspec.ParseOptions(backupspec.Options{Accepted: []string{"other", "db"}}.Apply(nil))
	for d := range 4 {
		f.save(time.Duration(d)*day, nil)
	}
	if got := f.do(backupspec.List, "", nil).Backups; len(got) != 3 || !slices.Equal(got[2].Mismatched, []string{"db"}) {
		t.Errorf("got %+v, want 3 backups that mark db", got)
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
	volume("deep", day, "only/file")
	volume("deep2", day, "only/file")
	volume("pg", day, "18/a")
	volume("pg2", day, "18/b")
	for _, dir := range []string{"/pg", "/pg/18", "/pg2", "/pg2/18"} {
		f.must(os.Chtimes(f.dataDir+dir, noon, noon.Add(-day)))
	}
	for name, content := range map[string]string{"/redis/dump.rdb": "one", "/redis2/dump.rdb": "two"} {
		f.write(f.dataDir+name, content)
		f.must(os.Chtimes(f.dataDir+name, noon, noon))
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
	want := []string{"deep", "deep2", "uploads"}
	if got := f.do(backupspec.List, id, nil).Backups[0]; got.MayHaveCopies || !slices.Equal(got.Mismatched, want) {
		t.Errorf("got %+v, want the copies %v", got, want)
	}
}

func TestABackupThatTheAgentHasCheckedIsNotComparedAgain(t *testing.T) {
	s := snapshot{Paths: []string{"/data/a", "/data/b"}, Tags: []string{"keep=30d"}}
	if b := s.backup("/data"); b.MayHaveCopies {
		t.Errorf("got %+v, want no doubt about its volumes", b)
	}
}

func TestTwoRunsOfACommandDifferOnlyInWhatHasChangedMeanwhile(t *testing.T) {
	old, older := listedFile{1, noon.Add(-day)}, listedFile{1, noon.Add(-2 * day)}
	fresh, later, grown, empty := listedFile{1, noon}, listedFile{1, noon.Add(time.Minute)}, listedFile{2, noon}, listedFile{0, noon}
	for name, c := range map[string]struct {
		a, b      fileList
		differing string
		want      bool
	}{
		"a busy database":          {fileList{"version": old, "base": old}, fileList{"version": old, "base": grown}, "base", true},
		"the same dump":            {fileList{"dump": fresh}, fileList{"dump": later}, "", true},
		"a temporary file":         {fileList{"dump": old, "temp": fresh}, fileList{"dump": old}, "", true},
		"two dumps":                {fileList{"dump": fresh}, fileList{"dump": fresh}, "dump", false},
		"two databases":            {fileList{"version": old, "base": fresh}, fileList{"version": older, "base": fresh}, "", false},
		"two databases of one age": {fileList{"version": old, "id": old}, fileList{"version": old, "id": old}, "id", false},
		"one name in both":         {fileList{"pid": fresh, "a": old, "b": old}, fileList{"pid": fresh, "c": old}, "", false},
		"an empty file":            {fileList{"lock": empty}, fileList{"lock": empty}, "", false},
		"two empty volumes":        {},
	} {
		differs := map[string]bool{c.differing: true}
		if got := haveOneSource(c.a, c.b, differs, noon); got != c.want || haveOneSource(c.b, c.a, differs, noon) != got {
			t.Errorf("%s: got %v, want %v in both orders", name, got, c.want)
		}
	}
}

func TestADeclaredDumpIsMarkedEvenIfItResemblesItsVolume(t *testing.T) {
	f := newFixture(t)
	f.options = backupspec.ParseOptions(backupspec.Options{Accepted: []string{"db"}}.Apply(nil))
	f.save(0, nil)
	if got := f.do(backupspec.List, "", nil).Backups; len(got) != 1 || !slices.Equal(got[0].Mismatched, []string{"db"}) {
		t.Errorf("got %+v, want one backup that marks db", got)
	}
}
