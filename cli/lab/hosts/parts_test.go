package hosts

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
)

func TestParseCgroup(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]cgroup{
		"34 24 0:29 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory": {
			Mount: "/sys/fs/cgroup/memory", Kind: "cgroup", Options: "memory"},
		"36 24 0:30 / /sys/fs/cgroup/cpu,cpuacct rw shared:9 - cgroup cgroup rw,xattr,cpu,cpuacct": {
			Mount: "/sys/fs/cgroup/cpu,cpuacct", Kind: "cgroup", Options: "cpu,cpuacct"},
		"38 24 0:31 / /sys/fs/cgroup/systemd rw,relatime - cgroup cgroup rw,xattr,release_agent=/x,name=systemd": {
			Mount: "/sys/fs/cgroup/systemd", Kind: "cgroup", Options: "none,name=systemd"},
		"40 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate": {
			Mount: "/sys/fs/cgroup", Kind: "cgroup2"},
	} {
		if got, ok := parseCgroup(line); !ok || got != want {
			t.Errorf("parseCgroup(%q) = %+v, %v; want %+v", line, got, ok, want)
		}
	}
	for _, line := range []string{
		"24 1 0:22 / /sys/fs/cgroup ro,nosuid - tmpfs tmpfs ro,mode=755",
		"34 24 0:29 / /mnt/memory rw,relatime - cgroup cgroup rw,memory",
		"nonsense",
	} {
		if got, ok := parseCgroup(line); ok {
			t.Errorf("parseCgroup(%q) = %+v, want none", line, got)
		}
	}
}

func TestOrphaned(t *testing.T) {
	t.Parallel()
	living, short := newNames()
	reborn := fmt.Sprintf("%s%d-1-1", localPrefix(), os.Getpid()) // the pid exists, but belongs to another process
	for name, want := range map[string]bool{
		living: false, reborn: true, localPrefix() + "2147483646-5-1": true,
		namePrefix + "other-2147483646-5-1": false, namePrefix + "2147483646-5-1": false, // of another PID namespace, or an unknown one
		"": false, "eth0": false, localPrefix() + "x-y-z": false, "skep-lab": false,
	} {
		if got := orphaned(name); got != want {
			t.Errorf("orphaned(%q) = %v, want %v", name, got, want)
		}
	}
	if len(short+"h253") > 15 {
		t.Errorf("the short name %q is too long for the names of links", short)
	}
}

func TestPickSubnet(t *testing.T) {
	t.Parallel()
	for text, ok := range map[string]bool{"10.9.8.0/24": true, "10.9.8.7/24": true, "10.9.0.0/16": false, "fd00::/24": false} {
		got, err := pickSubnet(netip.MustParsePrefix(text))
		if (err == nil) != ok || ok && got.String() != "10.9.8.0/24" {
			t.Errorf("pickSubnet(%s) = %v, %v", text, got, err)
		}
	}
}

func TestCheckName(t *testing.T) {
	t.Parallel()
	for name, ok := range map[string]bool{
		"a": true, "dev-01": true, strings.Repeat("a", 31): true, strings.Repeat("a", 32): false,
		"": false, "1a": false, "-a": false, "Dev": false, "a/b": false, "a.b": false, "a b": false, "dév": false, "a\n": false,
	} {
		if err := CheckName(name); (err == nil) != ok {
			t.Errorf("CheckName(%q) = %v, want valid: %v", name, err, ok)
		}
	}
}
