//go:build unix

package machine

import (
	"errors"
	"os"
	"syscall"

	"github.com/mattn/go-shellwords"
)

// hasControlMaster is true if the system's ssh can share a login among its processes.
const hasControlMaster = true

// withoutInterrupts returns the attributes of a process that gets no interrupt from the terminal.
func withoutInterrupts() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

// terminate ends ssh so that it restores the terminal.
func terminate(p *os.Process) error { return p.Signal(syscall.SIGTERM) }

func isBrokenPipe(err error) bool { return errors.Is(err, syscall.EPIPE) }

func parseWords(parser *shellwords.Parser, command string) ([]string, error) {
	return parser.Parse(command)
}
