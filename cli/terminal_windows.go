package cli

import "golang.org/x/sys/windows"

// The files of this process's console.
const terminalInput, terminalOutput = "CONIN$", "CONOUT$"

// enableEscapes lets the console interpret escape sequences. The mode stays after ctl, because another ctl in a pipeline may need it.
func enableEscapes() {
	for _, output := range []windows.Handle{windows.Stdout, windows.Stderr} {
		addMode(output, windows.ENABLE_PROCESSED_OUTPUT|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING)
	}
}

// rawOutput lets a line feed keep the column, as programs on a remote terminal expect.
func rawOutput() (restore func()) {
	return addMode(windows.Stdout, windows.DISABLE_NEWLINE_AUTO_RETURN)
}

// addMode adds bits to the mode of an output, if that is a console.
func addMode(output windows.Handle, bits uint32) (restore func()) {
	var was uint32
	if windows.GetConsoleMode(output, &was) != nil || windows.SetConsoleMode(output, was|bits) != nil {
		return func() {}
	}
	return func() { _ = windows.SetConsoleMode(output, was) } // fails only if the console is gone
}
