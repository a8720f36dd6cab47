//go:build lab

package deb

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// TestAVirtualMachineThatDoesNotBootIsNamedAndEnded runs the script of "make vm-test" with a process in place of QEMU, an "ip" that
// reaches nothing, and a "seq" that allows one attempt.
func TestAVirtualMachineThatDoesNotBootIsNamedAndEnded(t *testing.T) {
	dir := t.TempDir()
	qemu := exec.CommandContext(t.Context(), "tail", "-f", os.DevNull)
	qemu.Dir = dir
	script, err := os.ReadFile(root + "/integration/vm/machine.sh")
	if err := errors.Join(err, qemu.Start()); err != nil {
		t.Fatal(err)
	}
	go qemu.Wait() // the script waits until the process is gone
	pid := strconv.Itoa(qemu.Process.Pid)
	for name, text := range map[string]string{
		"machine.sh": string(script), "ip": "#!/bin/sh\nexit 1\n",
		"vm2.pid": pid, "serial2.log": "Waiting for root device\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	_, err = command(t.Context(), []string{"BOOT_SECONDS=1", "PATH=" + dir + ":" + os.Getenv("PATH")}, "bash", filepath.Join(dir, "machine.sh"), "wait", "2")
	if err == nil || !strings.Contains(err.Error(), "vm2 did not boot") || !strings.Contains(err.Error(), "Waiting for root device") {
		t.Errorf("got %v, want the machine and the end of its console", err)
	}
	if _, err := os.Stat("/proc/" + pid); err == nil {
		t.Error("the process of the machine still runs")
	}
}

// TestTheChecksOfVirtualMachinesStopAtAPanic runs the functions of "make vm-test" with an "ip" that succeeds in place of ssh.
func TestTheChecksOfVirtualMachinesStopAtAPanic(t *testing.T) {
	dir := t.TempDir()
	files := map[string]string{
		"ip":          "#!/bin/sh\n",
		"serial2.log": "Debian GNU/Linux 13 vm2 ttyS0\n",
		"test.sh": `cd "$(dirname "$0")"; n=1; . ./checks.sh
			must first true >>results
			printf 'Oops: int3: 0000 [#1] SMP\r\nRIP: 0010:ip_rcv+0x5\r\nKernel panic - not syncing\r\n' >>serial2.log
			must second true >>results
			must third true >>results`,
	}
	for _, name := range []string{"machine.sh", "checks.sh"} {
		script, err := os.ReadFile(root + "/integration/vm/" + name)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = string(script)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	_, err := command(t.Context(), []string{"PATH=" + dir + ":" + os.Getenv("PATH")}, "bash", filepath.Join(dir, "test.sh"))
	if err == nil || !strings.Contains(err.Error(), "the kernel of vm2 has panicked") || !strings.Contains(err.Error(), "RIP: 0010:ip_rcv") {
		t.Errorf("got %v, want the machine and the report of its kernel", err)
	}
	if results, err := os.ReadFile(filepath.Join(dir, "results")); string(results) != "ok      first\n" {
		t.Errorf("the results are %q (%v), want only the check before the panic", results, err)
	}
}
