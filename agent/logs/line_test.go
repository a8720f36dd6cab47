package logs

import (
	"bytes"
	"testing"
)

// FuzzParseLine checks that the text of a line is the end of the input, also in a damaged file.
func FuzzParseLine(f *testing.F) {
	f.Add([]byte("2026-01-02T15:04:05.000000000Z stdout F hello"))
	f.Add([]byte("2026-01-02T15:04:05.000000000Z stderr P "))
	f.Fuzz(func(t *testing.T, text []byte) {
		if l, err := parseLine(text); err == nil && !bytes.HasSuffix(text, l.Text) {
			t.Errorf("%q has the text %q", text, l.Text)
		}
	})
}
