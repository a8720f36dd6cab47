package stack

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEachUseOfAFileOrVariableCounts(t *testing.T) {
	t.Parallel()
	text := "A=" + strings.Repeat("x", 1<<20-2)
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		read func(*inputs) (size int)
		uses int
		want string
	}{
		"variable":         {func(in *inputs) int { value, _ := in.lookupEnv("A"); return len(value) }, 32, "more than 32 MiB"},
		"environment file": {func(in *inputs) int { env, _ := in.envFile(path, true); return len(env) }, 32, "more than 32 MiB"},
		"secret":           {func(in *inputs) int { data, _ := in.data(path); return len(data) }, 15, "more than 15 MiB"},
	} {
		in := &inputs{lookup: func(string) (string, bool) { return text, true }}
		for i := range tt.uses {
			if tt.read(in) == 0 || in.err() != nil {
				t.Fatalf("%s: use %d is refused: %v", name, i+1, in.err())
			}
		}
		tt.read(in)
		if size, err := tt.read(in), in.err(); size != 0 || err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: beyond the limit, it has the size %d and the error %v; want 0 and %q", name, size, err, tt.want)
		}
	}
}
