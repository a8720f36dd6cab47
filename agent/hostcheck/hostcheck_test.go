package hostcheck

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/agent/network/firewall"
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

func TestATakenDefaultDataPortDoesNotWorkUnlessTheRouterHasAnother(t *testing.T) {
	h := hostWith(t, "/proc/net/udp=  sl  local_address rem_address\n  7: 00000000:12B5 00000000:0000 07\n 12: 00000000:CA6C 00000000:0000 07")
	noRouter := func(uint16) bool { return false }
	wantResult(t, h.dataPortResult("taken", noRouter), "does not work")
	if r := h.dataPortResult("taken", func(port uint16) bool { return port == 4789 }); r != works() {
		t.Errorf("a router at port 4789: got %+v, want no problem", r)
	}
	h.InSwarm = true
	wantResult(t, h.dataPortResult("taken", noRouter), "works without the default port")
	h.DataPort = 4000
	wantResult(t, h.dataPortResult("taken", noRouter), "does not work")
}

func TestOnlyAFirewallThatBlocksContainersDoesNotWork(t *testing.T) {
	results := firewallResults([]firewall.Problem{{Kind: firewall.ClosedPorts}, {Kind: firewall.ContainersBlocked}, {Kind: firewall.RuleDoesNotHold}})
	for i, want := range []string{"works without connections", "does not work", "works without a rule"} {
		wantResult(t, results[i], want)
	}
}

func TestAWorkerDoesNotNeedTheManagerPort(t *testing.T) {
	for want, h := range map[string]Host{
		"[2377/tcp 51820/udp 7946/tcp]": {},
		"[51820/udp 7946/tcp]":          {InSwarm: true},
		"[3000/tcp 4789/udp 7946/tcp]":  {InSwarm: true, ManagerPort: 3000, DataPort: 4789},
	} {
		if got := fmt.Sprint(h.swarmPorts()); got != want {
			t.Errorf("got %s, want %s", got, want)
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
