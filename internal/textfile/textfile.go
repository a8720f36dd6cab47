// Package textfile reads text that people write and save: join tokens, keys and
// certificates in PEM, environment files, exported contexts.
//
// Editors, above all on Windows, save such text with a byte order mark, as UTF-16 or
// with other line ends. This package returns all of these as UTF-8 with lines that end
// in "\n", and refuses anything else with its line and the cause. The caller knows what
// the text means.
//
// Invariant: no error quotes the text, because it can be a secret.
package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// The byte order marks that text can begin with.
var (
	markUTF8    = []byte("\xef\xbb\xbf")
	markUTF16LE = []byte("\xff\xfe")
	markUTF16BE = []byte("\xfe\xff")
)

// NoBreakSpace looks like a space, but formats such as YAML take it for a letter.
const NoBreakSpace = "\u00a0"

// NoBreakSpaceFault returns the text of an error that a no-break space causes in a file of a format, such as "YAML".
func NoBreakSpaceFault(format string) string {
	return "a no-break space, as in text copied from a web page; " + format + " needs normal spaces"
}

// MarkdownFault is the text of an error that the marks around an example cause, if they are copied with it.
const MarkdownFault = "a mark of Markdown around the file; remove it"

// ErrEncoding is wrapped by the error of text in an unknown encoding.
var ErrEncoding = errors.New("save it as UTF-8")

// Read returns the text of a file of at most limit bytes. Its errors name the file.
func Read(path string, limit int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := ReadFrom(f, limit)
	if err != nil && !errors.As(err, new(*fs.PathError)) {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return text, err
}

// ReadFrom returns the text of r, at most limit bytes, up to its end.
func ReadFrom(r io.Reader, limit int) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	defer clear(data)
	switch {
	case err != nil:
		return nil, err
	case len(data) > limit:
		return nil, tooLong(limit)
	}
	return Decode(data)
}

// ReadLine returns the first non-empty line of r without its line end, or nil if there is
// none. It reads r to the end only if the text is UTF-16. With an error that wraps
// ErrEncoding, it also returns the undecoded line.
func ReadLine(r io.Reader, limit int) ([]byte, error) {
	in := bufio.NewReader(io.LimitReader(r, int64(limit)+1))
	if mark, _ := in.Peek(len(markUTF16LE)); isUTF16(mark) {
		raw, err := io.ReadAll(in)
		switch {
		case err != nil:
			return nil, err
		case len(raw) > limit:
			return nil, tooLong(limit)
		}
		text, err := Decode(raw)
		if err != nil {
			text = raw
		}
		return firstLine(text), err
	}
	for left, line := limit, 1; ; line++ {
		raw, err := in.ReadBytes('\n')
		if left -= len(raw); left < 0 {
			return nil, tooLong(limit)
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		text, fault := decode(raw, line)
		if fault != nil {
			return bytes.TrimRight(raw, "\r\n"), fault
		}
		clear(raw)
		if text = firstLine(text); len(text) > 0 || err != nil {
			return text, nil
		}
	}
}

func firstLine(text []byte) []byte {
	line, _, _ := bytes.Cut(bytes.TrimLeft(text, "\n"), []byte("\n"))
	return line
}

func tooLong(limit int) error { return fmt.Errorf("longer than %d bytes", limit) }

// Decode returns data as UTF-8 without byte order marks and with lines that end in
// "\n". It does not change data.
func Decode(data []byte) ([]byte, error) { return decode(data, 1) }

// decode is Decode for data that begins at the given line of its file.
func decode(data []byte, line int) ([]byte, error) {
	var decoder transform.Transformer = transform.Nop
	if isUTF16(data) {
		decoder = unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM).NewDecoder() // the mark sets the byte order
	}
	// The buffer has the maximum size, because growing it would leave copies of a secret in memory.
	text, _, err := transform.Append(decoder, make([]byte, 0, len(data)/2*3+utf8.UTFMax), data)
	if err != nil {
		return nil, fmt.Errorf("line %d: %w; %w", line, err, ErrEncoding)
	}
	text = normalizeLines(text)
	for at := 0; at < len(text); {
		r, size := utf8.DecodeRune(text[at:])
		switch {
		case r == 0:
			return nil, fmt.Errorf("line %d: a NUL byte, as in binary files and in UTF-16 without a byte order mark; %w", line, ErrEncoding)
		case r == utf8.RuneError && size == 1:
			return nil, fmt.Errorf("line %d: not UTF-8, perhaps a code page such as Windows-1252; %w", line, ErrEncoding)
		case r == utf8.RuneError && isUTF16(data): // the decoder writes it in place of malformed input
			return nil, fmt.Errorf("line %d: damaged UTF-16; %w", line, ErrEncoding)
		case r == '\n':
			line++
		}
		at += size
	}
	return text, nil
}

// isUTF16 reports whether data begins with a byte order mark of UTF-16.
func isUTF16(data []byte) bool {
	return bytes.HasPrefix(data, markUTF16LE) || bytes.HasPrefix(data, markUTF16BE)
}

// normalizeLines replaces "\r\n" and "\r" with "\n", in place. It removes byte order marks at
// the beginning of lines, because joined files contain them.
func normalizeLines(text []byte) []byte {
	out := text[:0]
	for i := 0; i < len(text); i++ {
		switch {
		case text[i] == '\r' && bytes.HasPrefix(text[i+1:], []byte("\n")):
		case text[i] == '\r':
			out = append(out, '\n')
		case bytes.HasPrefix(text[i:], markUTF8) && (len(out) == 0 || out[len(out)-1] == '\n'):
			i += len(markUTF8) - 1
		default:
			out = append(out, text[i])
		}
	}
	return out
}

// TrimToken returns a key or token without the white space and quotes that copying adds: line
// breaks of a terminal or mail, and the quotes of a configuration file.
func TrimToken(text string) string {
	text = strings.Join(strings.Fields(text), "")
	for _, quote := range []string{`"`, `'`} {
		if len(text) >= 2 && strings.HasPrefix(text, quote) && strings.HasSuffix(text, quote) {
			return text[1 : len(text)-1]
		}
	}
	return text
}
