package volume

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
)

// copiesOf returns a copy for each text "NAME SERVICE BYTES FILES", oldest first.
func copiesOf(t *testing.T, now time.Time, texts ...string) (all []keptCopy) {
	t.Helper()
	for i, text := range texts {
		c := keptCopy{record: record{CreatedAt: now.Add(time.Duration(i)), Kept: keeping{Since: now}}}
		_, err := fmt.Sscan(text, &c.name, &c.Owner.Service, &c.Kept.Bytes, &c.Kept.Files)
		must(t, err)
		all = append(all, c)
	}
	slices.Reverse(all)
	return all
}

func TestTheLimitOfANodeDeletesTheLeastValuableCopies(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	for name, tt := range map[string]struct {
		free         uint64
		copies, want []string
	}{
		"three times the free space fits":         {100, []string{"a db 300 1"}, nil},
		"of equal copies the oldest stays":        {100, []string{"a db 9 1", "b db 9 1", "c db 9 1"}, []string{"b"}},
		"a copy that cannot fit goes alone":       {100, []string{"a db 10 1", "b dump 900 1"}, []string{"b"}},
		"the smaller copy of a slot goes first":   {100, []string{"a web 100 1", "b db 200 1", "c db 100 1"}, []string{"c"}},
		"then the oldest goes":                    {100, []string{"a web 150 1", "b db 150 1", "c job 150 1"}, []string{"a"}},
		"inodes count too":                        {100, []string{"a web 1 200", "b db 1 200"}, []string{"a"}},
		"a full disk gets a quarter of the space": {0, []string{"a web 10 0", "b db 30 0"}, []string{"a"}},
	} {
		var got []string
		for _, v := range planDeletions(copiesOf(t, now, tt.copies...), exec.DiskSize{Bytes: tt.free, Files: tt.free}, now) {
			got = append(got, v.name)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: deleted %v, want %v", name, got, tt.want)
		}
	}
}

func TestTheMisplacedDataOfASlotStaysOnAFullDisk(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	copies := copiesOf(t, now, "a db 70 1", "between db 2 1", "b db 60 1", "newest db 1 1", "c web 1 1")
	for i := range copies {
		copies[i].Owner.Misplaced = copies[i].Owner.Service == "db"
	}
	free := exec.DiskSize{Bytes: 10, Files: 10}
	if got, want := planDeletions(copies, free, now), []verdict{{"b", reasonNoSpace}, {"between", reasonReplaced}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := planDeletions(copies, free, now.Add(keepTime)); len(got) != len(copies) {
		t.Errorf("got %v after seven days, want all copies", got)
	}
}

func TestManySmallJobsDoNotPushOutADatabase(t *testing.T) {
	t.Parallel()
	now, texts := time.Unix(1e9, 0), []string{"old db 1000 1"}
	for i := range maxKept {
		texts = append(texts, fmt.Sprintf("copy%d job%[1]d 1 1", i))
	}
	got := planDeletions(copiesOf(t, now, texts...), exec.DiskSize{Bytes: 1 << 30, Files: 1 << 30}, now)
	if want := []verdict{{"copy0", reasonTooMany}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
