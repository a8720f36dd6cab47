package hostcheck

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/agent/network/hostfirewall"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// hostWith returns a host that has only the files, each given as "PATH=CONTENT".
func hostWith(t *testing.T, files ...string) Host {
	t.Helper()
	h := Host{StateDir: "/var/lib/skep", RunDir: "/run/skep", root: t.TempDir()}
	for _, file := range files {
		name, content, _ := strings.Cut(file, "=")
		must(t, os.MkdirAll(filepath.Dir(h.path(name)), 0o700))
		must(t, os.WriteFile(h.path(name), []byte(content+"\n"), 0o600))
	}
	return h
}

// fix runs the command of a result on the files of h. The command does not restart or reload anything.
func (h Host) fix(t *testing.T, r hostreport.Result) {
	t.Helper()
	script := strings.NewReplacer("/etc/", h.root+"/etc/", "/boot/", h.root+"/boot/", "systemctl", ":", "fagenrules", ":").Replace(r.Command)
	if out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput(); err != nil || script == "" {
		t.Fatalf("the command of %+v: %v: %s", r, err, out)
	}
}

func wantResult(t *testing.T, r hostreport.Result, prefix string) {
	t.Helper()
	if !strings.HasPrefix(r.Text(), prefix) {
		t.Errorf("got %q, want it to begin with %q", r.Text(), prefix)
	}
}

func TestAKernelInFIPSModeNeedsADaemonInThatMode(t *testing.T) {
	const on = "/proc/sys/crypto/fips_enabled=1"
	wantResult(t, checkFIPS(t.Context(), hostWith(t, on)), "works without FIPS 140-3 mode")
	inMode := hostWith(t, on)
	inMode.FIPS = true
	for _, h := range []Host{inMode, hostWith(t), hostWith(t, "/proc/sys/crypto/fips_enabled=0")} {
		if r := checkFIPS(t.Context(), h); r != works() {
			t.Errorf("got %+v, want no problem", r)
		}
	}
	for before, want := range map[string]string{
		`SKEP_FLAGS="--log-level debug"`: `SKEP_FLAGS="--fips --log-level debug"`,
		`SKEP_FLAGS=''`:                  `SKEP_FLAGS='--fips '`,
		`NO_PROXY=a`:                     "NO_PROXY=a\n" + `SKEP_FLAGS="--fips"`,
	} {
		h := hostWith(t, on, settingsFile+"="+before)
		if h.fix(t, checkFIPS(t.Context(), h)); h.read(settingsFile) != want {
			t.Errorf("the command has changed %q to %q, want %q", before, h.read(settingsFile), want)
		}
	}
}

func TestMemoryLimitsNeedTheMemoryController(t *testing.T) {
	for _, file := range []string{cgroupRoot + "/cgroup.controllers=cpu memory pids", cgroupRoot + "/memory/memory.limit_in_bytes=1"} {
		if r := checkMemoryLimits(t.Context(), hostWith(t, file)); r != works() {
			t.Errorf("with %s: got %+v, want no problem", file, r)
		}
	}
	const cmdline = "/boot/firmware/cmdline.txt"
	pi := hostWith(t, cgroupRoot+"/cgroup.controllers=cpu pids", cmdline+"=rootwait")
	r := checkMemoryLimits(t.Context(), pi)
	wantResult(t, r, "works without memory limits")
	if pi.fix(t, r); pi.read(cmdline) != "rootwait cgroup_enable=memory" {
		t.Errorf("got the kernel parameters %q, want one line with both", pi.read(cmdline))
	}
}

func TestLimitsOfCPUAndProcessesNeedTheirControllers(t *testing.T) {
	for file, want := range map[string][2]string{
		"cgroup.controllers=cpu pids":    {"works", "works"},
		"cgroup.controllers=cpuset pids": {"limited", "works"},
		"cgroup.controllers=cpu memory":  {"works", "limited"},
		"cpu/cpu.cfs_quota_us=-1":        {"works", "limited"},
		"pids/cgroup.procs=1":            {"limited", "works"},
	} {
		h := hostWith(t, cgroupRoot+"/"+file)
		if got := [2]string{string(checkCPULimits(t.Context(), h).Status), string(checkPidsLimits(t.Context(), h).Status)}; got != want {
			t.Errorf("with %s: got %q for CPU and processes, want %q", file, got, want)
		}
	}
}

func TestAnEnforcingFapolicydNeedsRulesForSkep(t *testing.T) {
	const runs, rules = "/proc/7/comm=fapolicyd", fapolicydDir + "/compiled.rules=deny_audit perm=execute all : all"
	for name, h := range map[string]Host{
		"stopped":    hostWith(t, rules, "/proc/7/comm=sshd"),
		"permissive": hostWith(t, rules, runs, fapolicydDir+"/fapolicyd.conf=permissive = 1"),
	} {
		if r := checkFapolicyd(t.Context(), h); r != works() {
			t.Errorf("%s: got %+v, want no problem", name, r)
		}
	}
	h := hostWith(t, rules, runs, fapolicydDir+"/fapolicyd.conf=permissive = 0", fapolicydRules+"=")
	r := checkFapolicyd(t.Context(), h)
	wantResult(t, r, "works without rules of fapolicyd")
	h.fix(t, r)
	must(t, os.Rename(h.path(fapolicydRules), h.path(fapolicydDir+"/compiled.rules")))
	if r := checkFapolicyd(t.Context(), h); r != works() {
		t.Errorf("after the command: got %+v, want no problem", r)
	}
}

func TestContainersNeedCgroups(t *testing.T) {
	testenv.Need(t, testenv.Root)
	wantResult(t, checkContainers(t.Context(), hostWith(t)), "does not work: no cgroups are mounted")
	if r := checkContainers(t.Context(), Host{}); r != works() {
		t.Errorf("this machine: got %+v, want no problem", r)
	}
}

func TestARuntimeThatMayNotRunDoesNotWork(t *testing.T) {
	h := hostWith(t, "/runc=#!/bin/sh")
	wantResult(t, tryRunc(t.Context(), h.path("/runc")), "does not work: the host does not start the container runtime")
}

func TestAPortIsTakenOnlyIfAnotherProgramHasIt(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer listener.Close()
	port := listener.Addr().(*net.TCPAddr).AddrPort().Port()
	check := func() hostreport.Result {
		return Host{}.checkPort("tcp", port, func(taken string) hostreport.Result { return broken(taken, "") })
	}
	if r := check(); r != works() {
		t.Errorf("a port of this program: got %+v, want no problem", r)
	}
	socket, err := listener.File()
	must(t, err)
	other := exec.CommandContext(t.Context(), "cat")
	other.ExtraFiles = []*os.File{socket}
	input, err := other.StdinPipe()
	must(t, err)
	output, err := other.StdoutPipe()
	must(t, err)
	must(t, other.Start())
	defer other.Wait()
	defer input.Close()
	fmt.Fprintln(input)
	_, err = output.Read(make([]byte, 1)) // now the process has its name
	must(t, err)
	socket.Close()
	listener.Close()
	wantResult(t, check(), fmt.Sprintf("does not work: the process cat (%d) uses TCP port %d", other.Process.Pid, port))
}

func TestTheManualDescribesEachCheck(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/host-check.md")
	must(t, err)
	for _, c := range checks {
		if !strings.Contains(string(page), "\n| `"+c.name+"` |") {
			t.Errorf("the table of checks has no row for %s", c.name)
		}
	}
}

func TestTheDataPortIsThatOfTheSwarmOrTheRouterOrElseADefault(t *testing.T) {
	var h Host
	for _, tt := range []struct {
		given, ofRouter uint16
		isWorker        bool
		want            string
	}{
		{5000, 4000, false, "[5000] true"},
		{0, 4000, true, "[4000] true"},
		{0, 0, false, "[51820] false"},
		{0, 0, true, "[51820 4789] false"},
	} {
		h.DataPort, h.IsWorker = tt.given, tt.isWorker
		if got := fmt.Sprint(h.dataPortsWith([]uint16{4000, 51820}, func(port uint16) bool { return port == tt.ofRouter })); got != tt.want {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
}

func TestOnlyAFirewallThatBlocksContainersDoesNotWork(t *testing.T) {
	results := firewallResults([]hostfirewall.Problem{{Kind: hostfirewall.ClosedPorts}, {Kind: hostfirewall.ContainersBlocked}, {Kind: hostfirewall.RuleDoesNotHold}, {Kind: hostfirewall.RestrictedPorts}})
	for i, want := range []string{"works without connections", "does not work", "works without a rule", "works without connections from some"} {
		wantResult(t, results[i], want)
	}
}

func TestTheFixOpensOnlyPortsThatTheHostNeeds(t *testing.T) {
	for _, tt := range []struct {
		host Host
		open uint16
		// want has the fix of each result, with a star if the result says that the UDP port is a guess.
		want []string
	}{
		{Host{}, 0, []string{"[2377/tcp 51820/udp 7946/tcp]*"}},
		{Host{}, 51820, []string{"[2377/tcp 7946/tcp]"}},
		{Host{ManagerPort: 3000, DataPort: 4789}, 0, []string{"[3000/tcp 4789/udp 7946/tcp]"}},
		{Host{IsWorker: true, DataPort: 4789}, 0, []string{"[4789/udp 7946/tcp]"}},
		{Host{IsWorker: true}, 0, []string{"[7946/tcp]", "*"}},
		{Host{IsWorker: true}, 4789, []string{"[7946/tcp]"}},
	} {
		tt.host.root = t.TempDir()
		results, err := tt.host.firewallPortResults(func(ports []hostfirewall.Port) ([]hostfirewall.Problem, error) {
			closed := slices.DeleteFunc(slices.Clone(ports), func(p hostfirewall.Port) bool { return p.Number == tt.open })
			return []hostfirewall.Problem{{Kind: hostfirewall.ClosedPorts, Fix: fmt.Sprint(closed), Ports: closed}}, nil
		})
		var got []string
		for _, r := range results {
			got = append(got, r.Command+strings.Repeat("*", strings.Count(r.Reason, "--data-path-port PORT")))
		}
		if must(t, err); !slices.Equal(got, tt.want) {
			t.Errorf("%+v with port %d open: got %q, want %q", tt.host, tt.open, got, tt.want)
		}
	}
}

func TestOnlyAMissingModuleGetsTheCommandThatLoadsModules(t *testing.T) {
	for err, want := range map[error]bool{
		syscall.EOPNOTSUPP: true, errors.New("nft: Error: Could not process rule: No such file or directory"): true,
		syscall.EPERM: false, errors.New("nft has crashed"): false, errors.New("nft: Error: syntax error"): false,
	} {
		if got := moduleCommand(err); (got != "") != want {
			t.Errorf("%v: got %q, want a command: %t", err, got, want)
		}
	}
}
