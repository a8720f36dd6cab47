package testenv

import (
	"flag"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// A recorder is a test that stores how it ends.
type recorder struct {
	testing.TB
	result string
}

func (r *recorder) end(result string) { r.result = result; runtime.Goexit() }

func (r *recorder) Skip(args ...any)                 { r.end("skips: " + fmt.Sprint(args...)) }
func (r *recorder) Skipf(format string, args ...any) { r.Skip(fmt.Sprintf(format, args...)) }
func (r *recorder) Fatal(args ...any)                { r.end("fails: " + fmt.Sprint(args...)) }

func TestEachTierRunsSkipsOrFails(t *testing.T) {
	tiers := [...]struct{ name, short, strict, long string }{
		{"make test", "true", "1", "1"}, // -short wins over inherited variables
		{"go test", "false", "", ""},
		{"make ci", "false", "1", ""},
		{"make test-long", "false", "1", "1"},
	}
	defer flag.Set("test.short", strconv.FormatBool(testing.Short()))
	t.Setenv("MADE", t.TempDir())
	t.Setenv("NOT_MADE", "")
	for name, tt := range map[string]struct {
		call func(testing.TB)
		want [len(tiers)]string
	}{
		"met needs":         {func(t testing.TB) { Need(t, "sh", "/") }, [...]string{"skips", "runs", "runs", "runs"}},
		"a missing program": {func(t testing.TB) { Need(t, "sh", "absent") }, [...]string{"skips", "skips: needs absent", "fails: needs absent", "fails"}},
		"built":             {func(t testing.TB) { Built(t, "MADE") }, [...]string{"skips", "runs", "runs", "runs"}},
		"a missing file":    {func(t testing.TB) { Built(t, "MADE", "absent") }, [...]string{"skips", "skips: needs /", "fails", "fails"}},
		"not built":         {func(t testing.TB) { Built(t, "NOT_MADE") }, [...]string{"skips", "skips: needs NOT_MADE", "fails", "fails"}},
		"slow":              {Slow, [...]string{"skips", "runs", "runs", "runs"}},
		"long":              {Long, [...]string{"skips", "skips", "skips: " + LongReason, "runs"}},
	} {
		for i, tier := range tiers {
			flag.Set("test.short", tier.short)
			t.Setenv(strictVariable, tier.strict)
			t.Setenv(longVariable, tier.long)
			r := &recorder{t, "runs"}
			var test sync.WaitGroup
			test.Go(func() { tt.call(r) })
			test.Wait()
			if !strings.HasPrefix(r.result, tt.want[i]) {
				t.Errorf("%s under %s: the test %s, want: %s", name, tier.name, r.result, tt.want[i])
			}
		}
	}
}
