package textfile_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/skep-project/skep/internal/textfile"
)

func utf16Text(order binary.AppendByteOrder, text string) string {
	var out []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		out = order.AppendUint16(out, unit)
	}
	return string(out)
}

func TestDecodeReturnsPlainUTF8(t *testing.T) {
	t.Parallel()
	const want = "A=Müller\nB=🐝\n"
	windows := strings.ReplaceAll(want, "\n", "\r\n")
	for name, data := range map[string]string{
		"UTF-8":                       want,
		"byte order mark":             "\ufeff" + want,
		"Windows line ends":           windows,
		"old Mac line ends":           strings.ReplaceAll(want, "\n", "\r"),
		"UTF-16, little-endian":       utf16Text(binary.LittleEndian, "\ufeff"+windows),
		"UTF-16, big-endian":          utf16Text(binary.BigEndian, "\ufeff"+want),
		"two joined files with marks": "\ufeffA=Müller\r\n\ufeffB=🐝\r\n",
	} {
		got, err := textfile.Decode([]byte(data))
		if err != nil || string(got) != want {
			t.Errorf("%s: %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestDecodeKeepsTheReplacementCharacterInUTF8(t *testing.T) {
	t.Parallel()
	if got, err := textfile.Decode([]byte("\ufeffA=\ufffd")); err != nil || string(got) != "A=\ufffd" {
		t.Errorf("got %q, %v; want the text unchanged", got, err)
	}
}

func TestDecodeErrorNamesLineButNotText(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ data, want string }{
		"code page":                {"A=secret\r\nB=M\xfcller\n", "line 2: not UTF-8"},
		"UTF-16 without a mark":    {utf16Text(binary.LittleEndian, "A=secret\n"), "line 1: a NUL byte"},
		"NUL":                      {"A=secret\rB=\x00\n", "line 2: a NUL byte"},
		"UTF-32":                   {"\xff\xfe\x00\x00A\x00\x00\x00", "line 1: a NUL byte"},
		"UTF-16 with half a pair":  {"\xff\xfeA\x00\n\x00\x3d\xd8B\x00", "line 2: damaged UTF-16"},
		"UTF-16 that ends in half": {"\xfe\xff\x00A\x00", "line 1: damaged UTF-16"},
		"UTF-16 with U+FFFD":       {utf16Text(binary.BigEndian, "\ufeffA=secret\ufffd"), "line 1: damaged UTF-16"},
	} {
		got, err := textfile.Decode([]byte(tt.data))
		if !errors.Is(err, textfile.ErrEncoding) || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "secret") || got != nil {
			t.Errorf("%s: %q, %v; want %q", name, got, err, tt.want)
		}
	}
}

func TestReadLimitsSizeAndNamesFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "app.env")
	if err := os.WriteFile(path, []byte("A=1\nB=\xe9\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		path  string
		limit int
		want  string
	}{
		{path, 8, path + ": line 2: not UTF-8"},
		{path, 7, path + ": longer than 7 bytes"},
		{"/dev/zero", 1 << 10, "/dev/zero: longer than 1024 bytes"},
		{path + "x", 1, "open " + path + "x: no such file or directory"},
		{filepath.Dir(path), 1, "read " + filepath.Dir(path) + ": is a directory"},
	} {
		if _, err := textfile.Read(tt.path, tt.limit); err == nil || !strings.HasPrefix(err.Error(), tt.want) {
			t.Errorf("Read(%s, %d): %v; want %s", tt.path, tt.limit, err, tt.want)
		}
	}
}

// TestReadLineReadsOnlyOneLine reads from a pipe that stays open. A program can send a
// key and then use the same pipe for other data.
func TestReadLineReadsOnlyOneLine(t *testing.T) {
	t.Parallel()
	open := iotest.ErrReader(errors.New("read beyond the first line"))
	for data, want := range map[string]string{
		"key\n":                 "key",
		"\r\n\n key \r\nmore\n": " key ",
		"\ufeffkey\n":           "key",
	} {
		got, err := textfile.ReadLine(io.MultiReader(strings.NewReader(data), open), 100)
		if err != nil || string(got) != want {
			t.Errorf("ReadLine(%q): %q, %v; want %q", data, got, err, want)
		}
	}
	for data, want := range map[string]string{
		"":       "",
		"\n\n":   "",
		"\rkey":  "key",
		"key\rx": "key",
		utf16Text(binary.LittleEndian, "\ufeff\r\nkey\r\nx"): "key",
		utf16Text(binary.BigEndian, "\ufeffkey"):             "key",
	} {
		got, err := textfile.ReadLine(strings.NewReader(data), 100)
		if err != nil || string(got) != want {
			t.Errorf("ReadLine(%q): %q, %v; want %q", data, got, err, want)
		}
	}
}

func TestReadLineReturnsUndecodedLine(t *testing.T) {
	t.Parallel()
	got, err := textfile.ReadLine(strings.NewReader("\n\x00\xfe\n"), 100)
	if !errors.Is(err, textfile.ErrEncoding) || !strings.HasPrefix(err.Error(), "line 2:") || string(got) != "\x00\xfe" {
		t.Errorf("ReadLine = %q, %v; want the undecoded bytes and an error of line 2", got, err)
	}
	if got, err := textfile.ReadLine(strings.NewReader("12345\n"), 5); err == nil || got != nil {
		t.Errorf("ReadLine of a too long line = %q, %v; want an error", got, err)
	}
}

func TestTrimTokenRemovesSpaceAndQuotes(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"  ab-1\n cd\u00a0\n": "ab-1cd", `"ab"`: "ab", "'a\nb'\n": "ab", `"`: `"`, `"ab`: `"ab`, "": "",
	} {
		if got := textfile.TrimToken(text); got != want {
			t.Errorf("Word(%q): %q, want %q", text, got, want)
		}
	}
}

// FuzzDecode checks that the result is plain text, and that decoding it again does not
// change it.
func FuzzDecode(f *testing.F) {
	for _, s := range []string{"", "a\r\nb\rc\n", "\ufeffa", "\ufeff\ufeffa", "\xff\xfea\x00\r\x00", "\xfe\xff\xd8\x3d\xdc\x1d", "\xfe\xff\xd8", "a\x00", "\xfc"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		text, err := textfile.Decode(data)
		if err != nil {
			return
		}
		if !utf8.Valid(text) || bytes.ContainsAny(text, "\x00\r") {
			t.Errorf("Decode(%q) = %q, want plain UTF-8", data, text)
		}
		if again, err := textfile.Decode(text); err != nil || !bytes.Equal(again, text) {
			t.Errorf("Decode(%q) = %q, and decoding that again = %q, %v", data, text, again, err)
		}
	})
}
