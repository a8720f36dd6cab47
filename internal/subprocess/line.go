package subprocess

import (
	"bytes"
	"log/slog"
	"strings"

	"github.com/skep-project/skep/internal/phrase"
)

// maxLine limits the text of a Line, in bytes. A longer text is cut.
const maxLine = 200

// A Line is a line that a program has printed, for an error or a log entry. Any program can print a secret, so a Line
// gives its text only in the forms that a support file masks.
type Line struct{ text string }

// LastLine returns the last line of an output, shortened to 200 bytes of valid UTF-8.
func LastLine(output []byte) Line {
	text := strings.ToValidUTF8(string(bytes.TrimSpace(output)), "?")
	line := text[strings.LastIndexByte(text, '\n')+1:]
	if len(line) > maxLine {
		line = strings.ToValidUTF8(line[:maxLine], "") + "…"
	}
	return Line{line}
}

// IsEmpty reports whether the program has printed nothing but white space.
func (l Line) IsEmpty() bool { return l.text == "" }

// Suffix returns the line as the end of an error, for example `: error output "no such file"`. It returns "" for an empty line.
func (l Line) Suffix() string {
	if l.IsEmpty() {
		return ""
	}
	return ": " + l.String()
}

// String returns the line in quotes, after the words by which a support file recognizes it.
func (l Line) String() string { return phrase.ErrorOutput(l.text) }

// Attr returns the line as an attribute of a log entry.
func (l Line) Attr() slog.Attr { return slog.String(phrase.ErrorOutputKey, l.text) }
