package subprocess

import (
	"errors"
	"os/exec"
)

// cancelWithChildren makes cmd fail. Only hosts run such programs, so Windows needs no way to end their children.
func cancelWithChildren(cmd *exec.Cmd) { cmd.Err = errors.ErrUnsupported }
