package iostreams

import (
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/skep-project/skep/internal/lazy"
)

// Users, nodes and containers choose many of the texts that ctl prints: names, labels, errors, names of files. On a terminal, such a
// text could move the cursor, replace what was printed, or type a command. So Out and Err replace control characters if they are
// terminals, and a command that has to control the terminal itself, or prints the output of a program, uses Raw.

// protect returns a writer for text to a terminal. colors lets codes for colours pass.
func protect(w io.Writer, colors bool) io.Writer { return &textWriter{w, colors} }

// A textWriter replaces the control characters in each text.
type textWriter struct {
	to     io.Writer
	colors bool
}

func (w *textWriter) Write(p []byte) (int, error) {
	text := string(p)
	var b strings.Builder
	for w.colors {
		at := colorCode().FindStringIndex(text)
		if at == nil {
			break
		}
		b.WriteString(Printable(text[:at[0]]) + text[at[0]:at[1]])
		text = text[at[1]:]
	}
	b.WriteString(Printable(text))
	if _, err := io.WriteString(w.to, b.String()); err != nil {
		return 0, err
	}
	return len(p), nil
}

// colorCode matches a code that changes the colour of text.
var colorCode = lazy.Regexp(`\x1b\[[0-9;]*m`)

// asksForColors reports whether the arguments of ctl contain the escape character, also in the forms of templates: --format can
// colour its output.
func asksForColors(args []string) bool {
	return slices.ContainsFunc(args, func(arg string) bool {
		return slices.ContainsFunc([]string{"\x1b", `\x1b`, `\033`, `\u001b`}, func(escape string) bool { return strings.Contains(strings.ToLower(arg), escape) })
	})
}

// Raw returns the writer behind Out or Err, which changes nothing. Use it only for output that the user has asked for as it is,
// such as that of a program, and for the codes of ctl itself.
func Raw(w io.Writer) io.Writer {
	if text, ok := w.(*textWriter); ok {
		return text.to
	}
	return w
}

// ProtectTerminal makes Out and Err replace control characters if they are terminals. args are the arguments of ctl.
func (s *Streams) ProtectTerminal(args []string) {
	if s.Width() > 0 {
		s.Out = protect(s.Out, asksForColors(args))
	}
	if _, ok := s.Terminal(); ok {
		s.Err = protect(s.Err, false)
	}
}

// Printable replaces the characters in a text that control a terminal or the direction of text. It keeps tabs and line breaks.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)) {
			return '?'
		}
		return r
	}, strings.ReplaceAll(text, "\r\n", "\n"))
}
