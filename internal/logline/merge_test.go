package logline

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// list is a source with lines that exist.
type list []*localv1.LogLine

func (l *list) Next() (*localv1.LogLine, error) {
	if len(*l) == 0 {
		return nil, nil
	}
	next := (*l)[0]
	*l = (*l)[1:]
	return next, nil
}

// TestMergeProperties merges random logs. The result must have every line once, each log in its
// order, the parts of long lines together, and otherwise the order of time.
func TestMergeProperties(t *testing.T) {
	t.Parallel()
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 1))
		var sources []Source
		want := map[byte]list{}
		total := 0
		for name := range byte(r.IntN(6)) {
			at := int64(0)
			for range r.IntN(20) {
				at += 1 + r.Int64N(5)
				want[name] = append(want[name], &localv1.LogLine{Task: []byte{name}, Time: at, Partial: r.IntN(4) == 0})
				total++
			}
			lines := slices.Clone(want[name])
			sources = append(sources, &lines)
		}
		var got list
		if err := Merge(sources, func(l *localv1.LogLine) error { got = append(got, l); return nil }); err != nil {
			t.Fatal(err)
		}
		if len(got) != total {
			t.Fatalf("seed %d: %d lines, want %d", seed, len(got), total)
		}
		began := int64(0) // time of the last line that is no continuation
		for i, l := range got {
			name := l.GetTask()[0]
			if l != want[name][0] {
				t.Fatalf("seed %d: line %d is out of the order of its log", seed, i)
			}
			want[name] = want[name][1:]
			if i > 0 && got[i-1].GetPartial() {
				before := got[i-1].GetTask()[0]
				if before != name && len(want[before]) > 0 {
					t.Fatalf("seed %d: line %d interrupts a long line", seed, i)
				}
				if before == name {
					continue
				}
			}
			if l.GetTime() < began {
				t.Fatalf("seed %d: line %d has the time %d after %d", seed, i, l.GetTime(), began)
			}
			began = l.GetTime()
		}
	}
}

func TestMergeEndsWithTheErrorOfItsReader(t *testing.T) {
	t.Parallel()
	gone := errors.New("gone")
	lines := &list{{Time: 1}, {Time: 2}}
	if err := Merge([]Source{lines}, func(*localv1.LogLine) error { return gone }); !errors.Is(err, gone) || len(*lines) != 1 {
		t.Errorf("error %v with %d lines left, want %v after the first line", err, len(*lines), gone)
	}
}
