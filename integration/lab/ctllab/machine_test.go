//go:build lab

package ctllab

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

// isolated is set in the test's own network namespace.
const isolated = "SKEP_TEST_ISOLATED"

func TestMain(m *testing.M) {
	lab.Init()
	if os.Getenv(isolated) != "" {
		os.Exit(m.Run())
	}
	unshare, err := exec.LookPath("unshare")
	if err == nil {
		err = syscall.Exec(unshare, append([]string{"unshare", "-n", "sh", "-c", `ip link set lo up && exec "$@"`, "sh"}, os.Args...), append(os.Environ(), isolated+"=1"))
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// A machine is the host "machine" of a stage.
type machine struct{ *fixture.Stage }

func newMachine(t *testing.T, others ...string) machine {
	m := machine{fixture.NewHostsWithoutPower(t, append(others, "machine")...)}
	m.boot()
	return m
}

// prepare gives the machine a /var/lib and a /root that survive a restart, and an /etc on which the hosts can stack their own. It forwards no
// packets, and has ctl as the package does: a link in PATH, and the runtime beside its target.
const prepare = `set -e
mkdir -p /run/skep-lab/host/var-lib /run/skep-lab/host/root /run/package
mount --bind /run/skep-lab/host/root /root
mount --bind /run/skep-lab/host/var-lib /var/lib
cp -a /etc /run/etc && mount --bind /run/etc /etc
echo 0 >/proc/sys/net/ipv4/ip_forward
mount --move /run/skep-lab/bin /run/package && mount -o remount,bind,ro /run/package
ln -s /run/package/ctl /run/skep-lab/bin/ctl`

func (m machine) boot() {
	m.Helper()
	if err := m.Hosts["machine"].Boot(m.Ctx); err != nil {
		m.Fatal(err)
	}
	m.must(prepare)
}

// asUser precedes each line. The hosts use no proxy.
const asUser = "unset HTTPS_PROXY; "

func (m machine) must(line string, want ...string) string {
	m.Helper()
	return m.Must("machine", asUser+line, want...)
}

func (m machine) fails(line string, code int, want ...string) {
	m.Helper()
	m.MustExit("machine", asUser+line, code, want...)
}

func (m machine) until(line, want string) {
	m.Helper()
	m.Until("machine", asUser+line, want)
}

// inventory lists all that a lab could leave behind. /run/package is read-only here, and other suites write their results into it.
const inventory = `ip -o link | cut -d ' ' -f 2 | cut -d @ -f 1; nft --stateless list ruleset; iptables-legacy -S; grep . /proc/sys/net/ipv4/conf/*/forwarding
find /run /var/lib /tmp -path /run/skep-lab -prune -o -path /run/etc -prune -o -path /run/package -prune -o -print | sort; find /sys/fs/cgroup -type d | sort
cut -d ' ' -f 2 /proc/mounts; busybox ps -o args | grep -E '^[^ ]*(ctl|lab-init|containerd)'; ctl context ls -q`

// state returns the inventory. The first call of iptables creates its table and its lock.
func (m machine) state() string {
	m.Helper()
	r, err := m.Hosts["machine"].Shell(m.Ctx, asUser+"iptables-legacy -S >/dev/null; "+inventory)
	if err != nil || r.Code != 0 || r.Stderr != "" {
		m.Fatalf("inventory: %v, exit code %d: %s", err, r.Code, r.Stderr)
	}
	return r.Stdout
}

// wantState checks that the machine is as it was.
func (m machine) wantState(before string) {
	m.Helper()
	now := m.state()
	if now == before {
		return
	}
	m.Error("the machine has changed")
	for sign, lists := range map[string][2]string{"+": {now, before}, "-": {before, now}} {
		for line := range strings.Lines(lists[0]) {
			if !strings.Contains(lists[1], line) {
				m.Log(sign, line)
			}
		}
	}
}
