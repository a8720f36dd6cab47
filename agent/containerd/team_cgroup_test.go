package containerd

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestTeamsLeaveAReserveOfEachHost(t *testing.T) {
	t.Parallel()
	const mib, gib = 1 << 20, 1 << 30
	for _, tt := range []struct {
		host, overhead, want amounts
		fits                 bool
	}{
		{amounts{256 * mib, 400}, amounts{}, amounts{128 * mib, 300}, true},
		{amounts{gib, 32768}, amounts{8 * mib, 16}, amounts{760 * mib, 24560}, true},
		{amounts{20 * gib, 400}, amounts{}, amounts{18 * gib, 300}, true},
		{amounts{512 * gib, 400}, amounts{}, amounts{508 * gib, 300}, true},
		{amounts{gib, 400}, amounts{2 * gib, 0}, amounts{192 * mib, 300}, false},
		{amounts{gib, 400}, amounts{0, 400}, amounts{768 * mib, 75}, false},
	} {
		if got, fits := teamLimits(tt.host, tt.overhead); got != tt.want || fits != tt.fits {
			t.Errorf("host %v with overhead %v: %v, %t; want %v, %t", tt.host, tt.overhead, got, fits, tt.want, tt.fits)
		}
	}
}

// TestTheLimitsOfTeamsAreSetWithBothVersionsOfCgroups has two tasks, one with 16 MiB of secrets, in a host that is a container with 1 GiB.
func TestTheLimitsOfTeamsAreSetWithBothVersionsOfCgroups(t *testing.T) {
	t.Parallel()
	const memory, pids = (1024 - 256 - 2*8 - 16) << 20, 3000 - 2*16
	for version, tt := range map[string]struct {
		files map[string]string
		want  map[string]uint64
	}{
		"v1": {
			map[string]string{"memory/memory.limit_in_bytes": "1073741824\n", "pids/skep/teams/a/tasks": "", "pids/skep/teams/b/tasks": ""},
			map[string]uint64{"memory/skep/teams/memory.limit_in_bytes": memory, "pids/skep/teams/pids.max": pids, "cpu/skep/teams/cpu.shares": 2048},
		},
		"v2": {
			map[string]string{"cgroup.controllers": "", "memory.max": "1073741824\n", "skep/pids.max": "max\n", "skep/teams/a/cgroup.procs": "", "skep/teams/b/cgroup.procs": ""},
			map[string]uint64{"skep/teams/memory.max": memory, "skep/teams/pids.max": pids, "skep/teams/cpu.weight": 200},
		},
	} {
		root := t.TempDir()
		tt.files["tasks/a/"+filesSizeFile] = "16777216"
		for name := range tt.want {
			tt.files[name] = "1"
		}
		for name, text := range tt.files {
			file := filepath.Join(root, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		r := &Runtime{cfg: Config{CgroupParent: "/skep", StateDir: root}}
		err := r.limitTeamsIn(root, amounts{64 << 30, 4000})
		for name, want := range tt.want {
			if got := number(filepath.Join(root, name)); got != want || err != nil {
				t.Errorf("%s: %s is %d, %v; want %d", version, name, got, err, want)
			}
		}
	}
}
