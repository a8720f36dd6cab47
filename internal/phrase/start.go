package phrase

import "strings"

// StartStatus returns the exit status of a shell for an error of runc, which has no codes. It returns 0 if the program is not the reason.
func StartStatus(text string) uint32 {
	const cannotExecute, notFound = 126, 127
	has := func(part string) bool { return strings.Contains(text, part) }
	switch { // the words of Linux, also in a client on another system
	case !has("exec"):
	case has("executable file not found"), has("no such file or directory"):
		return notFound
	case has("permission denied"), has("exec format error"), has("is a directory"), has("not a directory"):
		return cannotExecute
	}
	return 0
}

// NamesProgram reports whether the error of a rejected task is that of runc for its program.
func NamesProgram(text string) bool { return strings.HasPrefix(text, "exec: ") }
