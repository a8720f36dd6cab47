package subprocess

import (
	"os/exec"
	"syscall"
)

// isolate must follow cancelWithChildren.
func isolate(cmd *exec.Cmd) {
	cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWNET | syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC
}
