package userns

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/idmap"
)

func open(t *testing.T, dir string, pool Pool) *Ranges {
	t.Helper()
	r, err := OpenRanges(dir, pool)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestRangesNeverOverlap restarts the daemon at random, with pools whose ranges begin at different ids.
func TestRangesNeverOverlap(t *testing.T) {
	t.Parallel()
	random, dir := rand.New(rand.NewPCG(1, 2)), filepath.Join(t.TempDir(), "ids")
	pools := []Pool{{100_000, 899_999}, {150_000, 949_999}}
	r, held, refused := open(t, dir, pools[0]), map[id.ID]idmap.Map{}, 0
	var tasks []id.ID
	for step := range 300 {
		switch n := random.IntN(10); {
		case n == 0:
			r = open(t, dir, pools[random.IntN(len(pools))])
		case n < 4 && len(tasks) > 0:
			i := random.IntN(len(tasks))
			if err := r.Release(tasks[i]); err != nil {
				t.Fatal(err)
			}
			delete(held, tasks[i])
			tasks = slices.Delete(tasks, i, i+1)
		default:
			task := id.New()
			m, err := r.Allocate(task, []uint32{5, 70_000})
			if errdefs.IsResourceExhausted(err) && len(held) >= 4 { // a range of the other pool blocks two
				refused++
				continue
			}
			if err != nil || m.Root() < r.pool.First || m.Root()+rangeSize-1 > r.pool.Last {
				t.Fatalf("step %d: got %v, %v; want a range of %v", step, m, err, r.pool)
			}
			held[task], tasks = m, append(tasks, task)
		}
		checkHeld(t, r, held)
	}
	if refused == 0 {
		t.Error("the pool was never full")
	}
}

func checkHeld(t *testing.T, r *Ranges, held map[id.ID]idmap.Map) {
	t.Helper()
	var firsts []uint32
	for task, want := range held {
		if got, err := r.Allocate(task, nil); err != nil || !slices.Equal(got, want) {
			t.Fatalf("a task has %v, %v; want its former ids %v", got, err, want)
		}
		firsts = append(firsts, want.Root())
	}
	slices.Sort(firsts)
	for i := 1; i < len(firsts); i++ {
		if firsts[i]-firsts[i-1] < rangeSize {
			t.Fatalf("the ranges from %v overlap", firsts)
		}
	}
}

func TestAContainerGetsTheHighIDsThatItNames(t *testing.T) {
	t.Parallel()
	r := open(t, t.TempDir(), Pool{100_000, 199_999})
	var many []uint32
	for i := range uint32(MaxHighIDs + 1) {
		many = append(many, LowIDs+i)
	}
	if m, err := r.Allocate(id.New(), many); !errdefs.IsInvalidArgument(err) {
		t.Errorf("with %d high ids: got %v, %v; want a refusal", len(many), m, err)
	}
	got, err := r.Allocate(id.New(), []uint32{2_000_000, 7, 65_536, 2_000_000})
	want := idmap.Map{{Host: 100_000, Size: 65_536}, {Container: 65_536, Host: 165_536, Size: 1}, {Container: 2_000_000, Host: 165_537, Size: 1}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestADamagedFileAffectsOnlyItsTask(t *testing.T) {
	t.Parallel()
	dir, damaged, whole := t.TempDir(), id.New(), id.New()
	if _, err := open(t, dir, DefaultPool).Allocate(whole, nil); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{damaged.String(), id.New().String() + ".new"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(`{"version":1,"ma`), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r := open(t, dir, DefaultPool)
	if r.Of(damaged) != nil || r.Of(whole) == nil {
		t.Errorf("got %v for the damaged file and %v for the other one", r.Of(damaged), r.Of(whole))
	}
	if err := r.Release(damaged); err != nil {
		t.Error(err)
	}
	if left, _ := os.ReadDir(dir); len(left) != 1 {
		t.Errorf("the directory has %v, want one file", left)
	}
}

func TestAFailedWriteTakesNoRange(t *testing.T) {
	t.Parallel()
	dir, task := t.TempDir(), id.New()
	r := open(t, dir, Pool{100_000, 199_999})
	if err := os.MkdirAll(filepath.Join(dir, task.String()+".new", "full"), 0o700); err != nil {
		t.Fatal(err)
	}
	if m, err := r.Allocate(task, nil); err == nil || r.Of(task) != nil {
		t.Errorf("got %v, %v; want an error and no range", m, err)
	}
	if _, err := r.Allocate(id.New(), nil); err != nil {
		t.Errorf("the next task: %v", err)
	}
}

func FuzzParsePool(f *testing.F) {
	for _, text := range []string{DefaultPool.String(), "100000-199999", "100000-199998", "0-999999", "2147300000-2147470001", "300000-100000", "-", "100000-4294967295"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		p, err := ParsePool(text)
		if (err != nil) && text == DefaultPool.String() {
			t.Fatal(err)
		}
		const guard = 2_147_470_001
		if err == nil && (p.First < 100_000 || p.Last >= guard || p.First > p.Last || p.ranges() == 0) {
			t.Errorf("%q: accepted %v", text, p)
		}
	})
}
