package containerd

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
)

func TestAHostUsesWhatIsNeitherIdleNorAvailable(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"stat":    "cpu  100 200 300 4000 500 100 100 200 50 50\n", // the last two are parts of the first two
		"meminfo": "MemTotal:  1000 kB\nMemFree:  100 kB\nMemAvailable:  600 kB\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want := exec.HostUsage{CPU: 10 * time.Second, CPUTotal: 55 * time.Second, Memory: 400 << 10, MemoryTotal: 1000 << 10}
	if got, err := readHostUsage(dir); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}
