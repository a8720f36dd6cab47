package containerd

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// cgroups returns a directory that has files of the kernel's cgroups, each with the text.
func cgroups(t *testing.T, text string, files ...string) string {
	t.Helper()
	root := t.TempDir()
	for _, file := range files {
		write(t, filepath.Join(root, file), text)
	}
	return root
}

func TestSwapIsLimitedTogetherWithMemory(t *testing.T) {
	t.Parallel()
	v2, noSwap := cgroups(t, "cpu memory pids\n", "cgroup.controllers"), cgroups(t, "", "memory/memory.limit_in_bytes")
	v1 := cgroups(t, "", "memory/memory.limit_in_bytes", "memory/memory.memsw.limit_in_bytes")
	memory := func(limit, swap int64) *specs.LinuxMemory { return &specs.LinuxMemory{Limit: &limit, Swap: &swap} }
	limit, eighty := int64(100), uint64(80)
	swappiness := uint32(80)
	for _, tt := range []struct {
		name    string
		limits  *modelv1.Limits
		root    string
		want    *specs.LinuxMemory
		refused string
	}{
		{name: "no limits", root: v2},
		{name: "no swap", limits: &modelv1.Limits{MemoryBytes: 100}, root: v2, want: memory(100, 100)},
		{name: "some swap", limits: &modelv1.Limits{MemoryBytes: 100, SwapBytes: 50}, root: v1, want: memory(100, 150)},
		{name: "any swap", limits: &modelv1.Limits{MemoryBytes: 100, SwapBytes: -1}, root: v2, want: memory(100, -1)},
		{name: "a kernel without limits for swap", limits: &modelv1.Limits{MemoryBytes: 100}, root: noSwap, want: &specs.LinuxMemory{Limit: &limit}},
		{name: "it does not limit swap either", limits: &modelv1.Limits{MemoryBytes: 100, SwapBytes: -1}, root: noSwap, want: &specs.LinuxMemory{Limit: &limit}},
		{name: "it cannot limit swap", limits: &modelv1.Limits{MemoryBytes: 100, SwapBytes: 50}, root: noSwap, refused: "omit --memory-swap"},
		{name: "swappiness", limits: &modelv1.Limits{Swappiness: &swappiness}, root: v1, want: &specs.LinuxMemory{Swappiness: &eighty}},
		{name: "swappiness with cgroup v2", limits: &modelv1.Limits{Swappiness: &swappiness}, root: v2, refused: "omit --memory-swappiness"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got, err := memoryLimits(tt.limits, tt.root)
			if (err == nil) != (tt.refused == "") || err != nil && !strings.Contains(err.Error(), tt.refused) {
				t.Errorf("%v, want %q", err, tt.refused)
			}
			if d := cmp.Diff(tt.want, got); d != "" {
				t.Errorf("want(-) got(+):\n%s", d)
			}
		})
	}
}

func TestALimitWithoutAMemoryControllerNamesTheCure(t *testing.T) {
	t.Parallel()
	for version, root := range map[string]string{"v1": cgroups(t, "", "cpu/cpu.shares"), "v2": cgroups(t, "cpu pids\n", "cgroup.controllers")} {
		if _, err := memoryLimits(&modelv1.Limits{MemoryBytes: 100}, root); err == nil || !strings.Contains(err.Error(), "no memory controller; start its kernel with cgroup_enable=memory") {
			t.Errorf("cgroup %s: %v, want the cause and the cure", version, err)
		}
		if _, err := memoryLimits(&modelv1.Limits{Pids: 5}, root); err != nil {
			t.Errorf("cgroup %s without a limit of memory: %v", version, err)
		}
	}
}
