package machine

import (
	"errors"
	"os"
	"strings"
	"syscall"

	"github.com/mattn/go-shellwords"
	"golang.org/x/sys/windows"
)

// hasControlMaster is false: https://github.com/PowerShell/Win32-OpenSSH/issues/1328.
const hasControlMaster = false

// withoutInterrupts returns the attributes of a process that gets no Ctrl-C from the console.
func withoutInterrupts() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: windows.CREATE_NEW_PROCESS_GROUP}
}

// terminate kills ssh, because Windows has no other signal.
func terminate(p *os.Process) error { return p.Kill() }

func isBrokenPipe(err error) bool {
	return errors.Is(err, windows.ERROR_BROKEN_PIPE) || errors.Is(err, windows.ERROR_NO_DATA)
}

// parseWords keeps backslashes, which are parts of paths. It hides them from the parser as NUL, which no command line contains.
func parseWords(parser *shellwords.Parser, command string) ([]string, error) {
	words, err := parser.Parse(strings.ReplaceAll(command, `\`, "\x00"))
	for i, word := range words {
		words[i] = strings.ReplaceAll(word, "\x00", `\`)
	}
	return words, err
}
