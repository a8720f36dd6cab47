package containerd

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/skep-project/skep/agent/exec"
)

func writeFiles(t *testing.T, files map[string]string) (root string) {
	t.Helper()
	root = t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestReadUsageOfBothVersionsOfCgroups(t *testing.T) {
	t.Parallel()
	self := strconv.Itoa(os.Getpid())
	want := exec.Usage{CPU: 1500 * time.Microsecond, Memory: 700, MemoryLimit: 4096, Read: 30, Written: 5, Processes: 2, OOMKills: 3, Throttled: 7 * time.Millisecond}
	for name, files := range map[string]map[string]string{
		"v1": {
			"pids/skep/a/cgroup.procs": self + "\n1\n", "pids/skep/a/pids.current": "2\n", "cpuacct/skep/a/cpuacct.usage": "1500000\n",
			"memory/skep/a/memory.usage_in_bytes": "1000\n", "memory/skep/a/memory.limit_in_bytes": "4096\n",
			"cpu/skep/a/cpu.stat":                                    "nr_periods 9\nnr_throttled 4\nthrottled_time 7000000\n",
			"memory/skep/a/memory.oom_control":                       "oom_kill_disable 0\nunder_oom 0\noom_kill 3\n",
			"memory/skep/a/memory.stat":                              "inactive_file 1\ntotal_inactive_file 300\n",
			"blkio/skep/a/blkio.throttle.io_service_bytes_recursive": "8:0 Read 10\n8:0 Write 5\n8:16 Read 20\nTotal 35\n",
		},
		"v2": {
			"cgroup.controllers": "cpu io memory pids\n", "skep/a/cgroup.procs": self + "\n1\n", "skep/a/pids.current": "2\n",
			"skep/a/cpu.stat": "usage_usec 1500\nuser_usec 1000\nnr_throttled 4\nthrottled_usec 7000\n", "skep/a/memory.current": "1000\n", "skep/a/memory.max": "4096\n",
			"skep/a/memory.stat": "anon 700\ninactive_file 300\n", "skep/a/memory.events": "max 9\noom 4\noom_kill 3\noom_group_kill 0\n",
			"skep/a/io.stat": "8:0 rbytes=10 wbytes=5 rios=1 wios=1 dbytes=0 dios=0\n8:16 rbytes=20 wbytes=0 rios=1 wios=0 dbytes=0 dios=0\n",
		},
	} {
		got, pid, err := readUsage(writeFiles(t, files), "/skep/a")
		if err != nil || got != want || pid != os.Getpid() {
			t.Errorf("%s: %+v of process %d, %v; want %+v", name, got, pid, err, want)
		}
		if _, _, err := readUsage(writeFiles(t, files), "/skep/b"); !errors.Is(err, exec.ErrGone) {
			t.Errorf("%s: container that does not run: %v, want ErrGone", name, err)
		}
	}
}

func TestUsageWithoutALimitHasNoMemoryLimit(t *testing.T) {
	t.Parallel()
	root := writeFiles(t, map[string]string{"cgroup.controllers": "", "a/cgroup.procs": "1\n", "a/memory.max": "max\n", "a/memory.current": "5\n"})
	if u, _, err := readUsage(root, "a"); err != nil || u.MemoryLimit != 0 || u.Memory != 5 {
		t.Errorf("usage %+v, %v; want no limit", u, err)
	}
}

func TestInterfaceBytesOmitTheLoopbackInterface(t *testing.T) {
	t.Parallel()
	const table = `Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo: 1000000    1    0    0    0     0          0         0  1000000       1    0    0    0     0       0          0
  eth0:     300    1    0    0    0     0          0         0       70       1    0    0    0     0       0          0
  eth1:4294967296  1    0    0    0     0          0         0        7       1    0    0    0     0       0          0
`
	proc, err := procfs.NewFS(writeFiles(t, map[string]string{"7/net/dev": table}))
	if err != nil {
		t.Fatal(err)
	}
	p, err := proc.Proc(7)
	if err != nil {
		t.Fatal(err)
	}
	if received, sent := interfaceBytes(p); received != 4294967596 || sent != 77 {
		t.Errorf("received %d, sent %d; want 4294967596 and 77", received, sent)
	}
}
