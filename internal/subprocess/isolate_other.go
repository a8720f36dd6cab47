//go:build !linux

package subprocess

import (
	"errors"
	"os/exec"
)

// isolate makes cmd fail, because only Linux has namespaces.
func isolate(cmd *exec.Cmd) { cmd.Err = errors.ErrUnsupported }
