//go:build lab

package lab_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	if len(os.Args) == 2 && os.Args[1] == clockArgument {
		printClocks()
	}
	if len(os.Args) == 2 && os.Args[1] == "daemon" { // in TestPassTimeSetsTheClockOfLaterDaemons
		printClocks()
	}
	os.Exit(m.Run())
}

// open creates a lab with the named hosts running. It closes the lab when the test ends.
func open(t *testing.T, names ...string) (*lab.Lab, []*lab.Host) {
	t.Helper()
	l, err := lab.New(t.Context(), lab.Config{Bin: "/bin", Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		leftovers(t, l.Name())
	})
	var hosts []*lab.Host
	for _, name := range names {
		h, err := l.Host(name)
		if err != nil {
			t.Fatal(err)
		}
		if err := h.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		hosts = append(hosts, h)
	}
	return l, hosts
}

// leftovers fails the test if a link, mount, cgroup or process on the machine still
// has the name.
func leftovers(t *testing.T, name string) {
	t.Helper()
	if out, err := exec.Command("ip", "-d", "link").CombinedOutput(); err != nil || strings.Contains(string(out), name) {
		t.Errorf("links are left: %v\n%s", err, out)
	}
	if out, _ := os.ReadFile("/proc/mounts"); strings.Contains(string(out), name) {
		t.Errorf("mounts are left:\n%s", out)
	}
	if dirs, _ := filepath.Glob("/sys/fs/cgroup/*/" + name); len(dirs) > 0 {
		t.Errorf("cgroups are left: %q", dirs)
	}
	inits, _ := filepath.Glob("/proc/[0-9]*/cgroup")
	for _, f := range inits {
		if data, _ := os.ReadFile(f); strings.Contains(string(data), name) && !dead(filepath.Dir(f)) {
			t.Errorf("a process is left: %s", f)
		}
	}
}

// dead reports whether a process is a zombie or gone. Its parent must reap it, not the
// lab.
func dead(proc string) bool {
	data, err := os.ReadFile(proc + "/stat")
	_, rest, _ := strings.Cut(string(data), ") ")
	return err != nil || strings.HasPrefix(rest, "Z")
}

// run runs a shell command line and returns its output and exit code.
func run(t *testing.T, h *lab.Host, line string) (string, int) {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), 20*time.Second)
	defer stop()
	r, err := h.Shell(ctx, line)
	if err != nil {
		t.Fatal(err)
	}
	return r.Stdout + r.Stderr, r.Code
}

func want(t *testing.T, h *lab.Host, line, text string) {
	t.Helper()
	if out, code := run(t, h, line); code != 0 || !strings.Contains(out, text) {
		t.Errorf("%s: %s: code %d, output %q; want 0 and %q", h.Name(), line, code, out, text)
	}
}

const onePing = "busybox ping -c 1 -W 1 "

// wantAnswer sends pings until one is answered. After an outage, the kernel's next ARP request is up to a second away, and
// the kernel drops the waiting packets when its third request has failed.
func wantAnswer(t *testing.T, from *lab.Host, to string) {
	t.Helper()
	want(t, from, "for try in 1 2 3 4 5; do "+onePing+to+" && break; done", "1 packets received")
}

func TestHostsAreSeparateMachines(t *testing.T) {
	_, h := open(t, "dev01", "dev02")
	want(t, h[0], "hostname; cat /etc/hostname", "dev01\ndev01")
	wantAnswer(t, h[0], "dev02")
	wantAnswer(t, h[1], "dev01")
	own := fmt.Sprintf("of-dev01-%d", os.Getpid()) // no other process on the machine creates a file of that name
	files := []string{"/tmp/" + own, "/run/" + own, "/etc/" + own}
	want(t, h[0], "touch "+strings.Join(files, " ")+" && busybox ps | grep -c 'lab-init$'", "1")
	for _, f := range files {
		if out, code := run(t, h[1], "test ! -e "+f); code != 0 {
			t.Errorf("%s of dev01 exists on dev02: %s", f, out)
		}
		if _, err := os.Stat(f); err == nil {
			t.Errorf("%s of dev01 exists on the machine", f)
		}
	}
	want(t, h[0], "cat /etc/containerd/certs.d/docker.io/hosts.toml", `capabilities = ["pull", "resolve"]`)
	want(t, h[0], "mkdir -p /sys/fs/cgroup/pids/inner && cat /proc/self/cgroup", "pids:/\n")
}

// TestSplitPackets compares the average size of the packets that two hosts receive, and how many the kernel handles.
func TestSplitPackets(t *testing.T) {
	_, h := open(t, "dev01", "dev02")
	const average = `busybox awk 'NR > 2 && $2 > 2000000 {print(($2/$3 > 1514) ? "bundles" : "packets")}' /proc/net/dev`
	for _, host := range h {
		want(t, host, "mkdir /tmp/srv && head -c 2000000 /dev/zero >/tmp/srv/file && busybox httpd -p 8000 -h /tmp/srv", "")
	}
	want(t, h[0], "busybox wget -qO /dev/null http://dev02:8000/file && "+average, "bundles")
	if err := h[1].SplitPackets(t.Context()); err != nil {
		t.Fatal(err)
	}
	const handled = `busybox awk '$1 == "Ip:" && $4+0 > 0 {print $4}' /proc/net/snmp` // after they were merged
	before, _ := run(t, h[1], handled)
	want(t, h[1], "busybox wget -qO /dev/null http://dev01:8000/file && "+average, "packets")
	after, _ := run(t, h[1], handled)
	from, err := strconv.Atoi(strings.TrimSpace(before))
	to, fault := strconv.Atoi(strings.TrimSpace(after))
	const packets = 2_000_000 / 1448
	if err != nil || fault != nil || to-from > packets/2 {
		t.Errorf("the kernel of dev02 handled %s packets before and %s after a stream of %d packets; want that it merges them", before, after, packets)
	}
}

func TestExitCodesAndSignals(t *testing.T) {
	_, h := open(t, "dev01")
	for line, code := range map[string]int{"exit 7": 7, "kill -9 $$": 137, "true": 0} {
		if out, got := run(t, h[0], line); got != code {
			t.Errorf("%q ended with %d (%s), want %d", line, got, out, code)
		}
	}
	if _, err := h[0].Exec(t.Context(), "no-such-command"); err == nil {
		t.Error("Exec of a missing command succeeded, want an error")
	}
	ctx, stop := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer stop()
	if r, err := h[0].Shell(ctx, "echo begun; sleep 1000"); err == nil || r.Stdout != "begun\n" {
		t.Errorf("command after its deadline: %+v, %v; want its output so far and an error", r, err)
	}
}

func TestKilledHostKeepsOnlyItsDisk(t *testing.T) {
	_, h := open(t, "dev01", "dev02")
	boot, _ := run(t, h[0], "cat $SKEP_BOOT_ID_FILE; touch /tmp/gone /var/lib/skep/kept")
	p, err := h[0].Spawn(t.Context(), os.Stderr, "sleep", "1000")
	if err != nil {
		t.Fatal(err)
	}
	if err := h[0].Kill(); err != nil {
		t.Fatal(err)
	}
	<-p.Done()
	if p.Code() != 137 {
		t.Errorf("a process of a killed host ended with %d, want 137", p.Code())
	}
	if out, code := run(t, h[1], onePing+"dev01"); code == 0 {
		t.Errorf("ping to a host that is off succeeded: %s", out)
	}
	if _, err := h[0].Exec(t.Context(), "true"); err == nil {
		t.Error("Exec on a host that is off succeeded, want an error")
	}
	if err := h[0].Boot(t.Context()); err != nil {
		t.Fatal(err)
	}
	again, _ := run(t, h[0], "cat $SKEP_BOOT_ID_FILE")
	if again == boot || len(again) != 37 {
		t.Errorf("boot id %q after %q; want a new one of 36 characters", again, boot)
	}
	want(t, h[0], "test -e /var/lib/skep/kept && test ! -e /tmp/gone && echo ok", "ok")
	wantAnswer(t, h[1], "dev01")
}

func TestPartitionLossAndHeal(t *testing.T) {
	l, h := open(t, "dev01", "dev02", "dev03")
	cut := func(way lab.Direction) {
		t.Helper()
		if err := l.Partition(t.Context(), h[0], h[1], way); err != nil {
			t.Fatal(err)
		}
	}
	cut(lab.Both)
	if out, code := run(t, h[0], onePing+"dev02"); code == 0 {
		t.Errorf("ping through the partition succeeded: %s", out)
	}
	wantAnswer(t, h[0], "dev03")
	wantAnswer(t, h[0], l.Gateway().String())
	if err := l.Heal(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantAnswer(t, h[0], "dev02")

	cut(lab.ToB)
	if out, code := run(t, h[1], "busybox nc -l -p 99 >/tmp/got & sleep 0.2; "+onePing+"dev01; kill %1"); strings.Contains(out, "1 packets received") {
		t.Errorf("ping with a one-way partition succeeded: %d %s", code, out)
	}
	if err := l.Heal(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := l.Loss(t.Context(), h[0], h[1], lab.ToB, 50); err != nil {
		t.Fatal(err)
	}
	out, _ := run(t, h[0], "busybox ping -c 60 -i 0.02 -W 1 dev02")
	if strings.Contains(out, " 0% packet loss") || strings.Contains(out, "100% packet loss") {
		t.Errorf("want about half of the packets lost, got %s", out)
	}
}

func TestAPartitionDropsARPAndIPv6(t *testing.T) {
	l, h := open(t, "dev01", "dev02")
	for _, host := range h {
		if err := host.AddIPv6(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	probes := []string{"busybox arping -f -w 2 -I eth0 " + h[1].Address().String(), "busybox ping -c 1 -W 3 " + h[1].IPv6Address().String()}
	for _, probe := range probes {
		want(t, h[0], probe+" && echo answered", "answered")
	}
	if err := l.Partition(t.Context(), h[0], h[1], lab.Both); err != nil {
		t.Fatal(err)
	}
	for _, probe := range probes {
		want(t, h[0], probe+" || echo dropped", "dropped")
	}
}

func TestPauseAndResume(t *testing.T) {
	_, h := open(t, "dev01", "dev02")
	p, err := h[0].Spawn(t.Context(), os.Stderr, "sh", "-c", "busybox nc -l -p 99 -e true")
	if err != nil {
		t.Fatal(err)
	}
	if err := h[0].Pause(); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer stop()
	// Exec does not return while the init is frozen either, so the test checks the
	// process directly.
	if _, err := p.Wait(ctx); err == nil {
		t.Error("a process of a paused host ended, want it frozen")
	}
	if err := h[0].Resume(); err != nil {
		t.Fatal(err)
	}
	want(t, h[0], "echo awake", "awake")
	if err := h[0].Pause(); err != nil {
		t.Fatal(err)
	}
	if err := h[0].Kill(); err != nil { // Kill must work on a paused host
		t.Fatal(err)
	}
}

// TestNewRemovesCrashedLab starts this test binary as the owner of a lab, kills
// it, and opens another lab in the same directory.
func TestNewRemovesCrashedLab(t *testing.T) {
	dir := os.Getenv("SKEP_LAB_TEST_CRASH")
	if dir != "" {
		crash(t, dir)
	}
	dir = t.TempDir()
	cmd := exec.Command("/proc/self/exe", "-test.run", "^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "SKEP_LAB_TEST_CRASH="+dir)
	out, _ := cmd.CombinedOutput()
	name, ok := strings.CutPrefix(strings.TrimSpace(string(out)), "opened ")
	if !ok {
		t.Fatalf("the lab that must crash was not created: %s", out)
	}
	l, err := lab.New(t.Context(), lab.Config{Bin: "/bin", Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	leftovers(t, name)
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("the directory of the labs contains %v, want it empty", left)
	}
}

func crash(t *testing.T, dir string) {
	l, err := lab.New(t.Context(), lab.Config{Bin: "/bin", Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	h, err := l.Host("dev01")
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := h.Pause(); err != nil { // the worst case: frozen processes do not notice the closed socket
		t.Fatal(err)
	}
	_, _ = os.Stdout.WriteString("opened " + l.Name() + "\n")
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {}
}

func TestDiskFaults(t *testing.T) {
	l, err := lab.New(t.Context(), lab.Config{Bin: "/bin", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		leftovers(t, l.Name())
	}()
	h, err := l.Host("dev01")
	if err != nil {
		t.Fatal(err)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(h.CreateDisk(64 << 20))
	other, err := l.Host("dev02") // must not keep the disk of dev01 in use
	must(err)
	must(other.Boot(t.Context()))
	must(h.Boot(t.Context()))
	const write = "dd if=/dev/zero of=/var/lib/skep/x bs=1M count=8 conv=fsync 2>&1"
	want(t, h, write, "8+0 records out")
	must(h.FillDisk(1 << 20))
	want(t, h, "rm /var/lib/skep/x; dd if=/dev/zero of=/var/lib/skep/x bs=1M count=32 2>&1 || true", "No space left")
	must(h.EmptyDisk())
	want(t, h, write, "8+0 records out")

	must(h.StallDisk())
	p, err := h.Spawn(t.Context(), os.Stderr, "sh", "-c", write+" >/dev/null")
	must(err)
	ctx, stop := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer stop()
	if _, err := p.Wait(ctx); err == nil {
		t.Error("a write to a stalled disk ended, want it blocked")
	}
	must(h.ReleaseDisk())
	if code, err := p.Wait(t.Context()); err != nil || code != 0 {
		t.Errorf("the write ended with %d, %v after ReleaseDisk; want 0", code, err)
	}
	must(h.StallDisk())
	must(h.Kill()) // Kill must work in this state
	must(h.Boot(t.Context()))
	want(t, h, "test -s /var/lib/skep/x && echo ok", "ok")
	if _, err := os.Stat(h.MachinePath("/var/lib/skep/x")); err != nil {
		t.Errorf("path on the machine: %v", err)
	}
	must(h.BreakDisk())
	want(t, h, "touch /var/lib/skep/y 2>&1 || true", "Input/output error")
	if err := h.RepairDisk(); err == nil {
		t.Error("RepairDisk of a running host succeeded, want an error")
	}
	must(h.Kill())
	must(h.RepairDisk())
	must(h.Boot(t.Context()))
	want(t, h, "test -s /var/lib/skep/x && test ! -e /var/lib/skep/y && touch /var/lib/skep/y && echo ok", "ok")
	must(h.FillDisk(0))
	want(t, h, "sync -f /var/lib/skep && echo ok", "ok")
	must(h.EmptyDisk())
	must(h.ReadOnlyDisk())
	want(t, h, "touch /var/lib/skep/z 2>&1 || true", "Read-only file system")
	want(t, h, "test -s /var/lib/skep/x && echo ok", "ok")
	must(h.Kill())
	must(h.RepairDisk())
	must(h.Boot(t.Context()))
	want(t, h, "dd if=/dev/zero of=/var/lib/skep/z bs=1M count=8 2>&1", "8+0 records out")
}
