//go:build unix

package browser

import (
	"context"
	"os/exec"
	"runtime"
	"syscall"
)

// Open runs the system's program for links. That can become the browser, so it outlives ctl.
func Open(ctx context.Context, link string) error {
	program := "xdg-open"
	if runtime.GOOS == "darwin" {
		program = "open"
	}
	cmd := exec.CommandContext(context.WithoutCancel(ctx), program, link)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // an interrupt of ctl must not end the browser
	if err := cmd.Start(); err != nil {
		return err
	}
	return cmd.Process.Release()
}
