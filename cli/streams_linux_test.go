package cli

import (
	"os"
	"testing"
)

func TestATerminalWithoutASizeIsATerminal(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]bool{"/dev/ptmx": true, os.DevNull: false} {
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		if _, got := terminalWidth(f); got != want || outputWidth(f) > 0 != want {
			t.Errorf("%s: terminal %t, width of the output %d; want terminal %t", path, got, outputWidth(f), want)
		}
	}
}
