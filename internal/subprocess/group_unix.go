//go:build unix

package subprocess

import (
	"os/exec"
	"syscall"
)

// cancelWithChildren lets the end of the context kill the child processes of cmd too.
func cancelWithChildren(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
