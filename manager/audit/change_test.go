package audit

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func manyChanges(kind string, n int) (out []Change) {
	for i := range n {
		out = append(out, Change{Change: "added", Kind: kind, Value: fmt.Sprint(strings.Repeat("x", 100), i)})
	}
	return out
}

func TestPaddingDisplacesNoOtherKindAndIsCounted(t *testing.T) {
	t.Parallel()
	named := Change{Change: "changed", Kind: "variables"}
	got := Fit(slices.Concat(manyChanges("bind mount", 1000), manyChanges("device", 2), manyChanges("config", 500), []Change{named}), ChangeBytes)
	listed, omitted := map[string]int{}, map[string]int{}
	var w writer
	for _, c := range got {
		if omitted[c.Kind] += int(c.Omitted); c.Value != "" {
			listed[c.Kind]++
			w.change(c)
		}
	}
	if listed["device"] != 2 || listed["config"] != 4 || listed["bind mount"] < 10 || got[len(got)-1] != named {
		t.Errorf("listed %v, and last %+v; want both devices, 4 configs, the rest of the room for bind mounts, and the variables", listed, got[len(got)-1])
	}
	if listed["bind mount"]+omitted["bind mount"] != 1000 || omitted["config"] != 496 || omitted["device"] != 0 {
		t.Errorf("listed %v and omitted %v, want each change in one of them", listed, omitted)
	}
	if len(w.buf) > ChangeBytes {
		t.Errorf("the values take %d bytes, want at most %d", len(w.buf), ChangeBytes)
	}
}

func TestALineCountsTheChangesBeyondItsLimit(t *testing.T) {
	t.Parallel()
	line := (&Record{Seq: 1, Did: "X", Objects: []Object{{Changes: manyChanges("device", 1000)}}}).line()
	r, err := Parse(line)
	if err != nil || len(line) > maxBytesBeforeChange+500 {
		t.Fatalf("a line of %d bytes: %v", len(line), err)
	}
	got := r.Objects[0].Changes
	if listed := len(got) - 1; !slices.Equal(got[:listed], manyChanges("device", listed)) || int(got[listed].Omitted) != 1000-listed {
		t.Errorf("%d changes and then %+v, want the first changes and the number of the others", listed, got[listed])
	}
}
