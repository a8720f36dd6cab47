package detached

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

func TestMakeCgroupOnlyForCgroupV2(t *testing.T) {
	t.Parallel()
	v1, v2 := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(v2, "cgroup.controllers"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for root, want := range map[string]string{v1: "", v2: filepath.Join(v2, "skep/containerd")} {
		dir, err := makeCgroup(root, "/skep/containerd")
		if err != nil || dir != want {
			t.Errorf("makeCgroup: %q, %v; want %q", dir, err, want)
		}
		if _, err := os.Stat(filepath.Join(root, "skep", "containerd")); (err == nil) != (want != "") {
			t.Errorf("directory of the cgroup: %v, want it: %t", err, want != "")
		}
	}
}

// TestJoinCgroupMovesTheProcess uses the mount of cgroup v2, which most hosts with cgroup v1
// have too.
func TestJoinCgroupMovesTheProcess(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Root)
	for _, root := range []string{cgroupRoot, cgroupRoot + "/unified"} {
		path := fmt.Sprintf("/skep-test-%d", os.Getpid())
		dir, err := makeCgroup(root, path)
		if err != nil || dir == "" {
			continue
		}
		other := exec.Command("sleep", "60")
		if err := other.Start(); err != nil {
			t.Fatal(err)
		}
		err = joinCgroup(dir, other.Process.Pid)
		groups, _ := os.ReadFile(procFile(other.Process.Pid, "cgroup"))
		other.Process.Kill()
		other.Wait()
		if err != nil || !strings.Contains(string(groups), "0::"+path+"\n") {
			t.Errorf("joinCgroup: %v, cgroups %q; want %q among them", err, groups, path)
		}
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
		return
	}
	testenv.Lacks(t, "a mount of cgroup v2")
}
